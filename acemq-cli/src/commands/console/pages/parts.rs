//! Fragments that several pages use.

use std::time::SystemTime;

use maud::{Html, html};

use super::{
    request::{HAS_PAGE, link, queue_path},
    view::prose,
};
use crate::{
    commands::console::{
        actions::Action,
        app::App,
        decode::{Decoded, LARGEST, cut},
        readings::{SAMPLES, Series},
    },
    exit::Exit,
    failure::Failure,
    output::{Body, elapsed, size, timestamp, timestamp_in_seconds},
    search::Match,
    store::age,
};

/// How many bytes of a binary body are shown.
const DUMPED: usize = 256;

/// `12,345`.
pub(super) fn number(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", self::number(number / 1_000), number % 1_000),
    }
}

/// `1 message`, `1,000 messages`.
pub(super) fn amount(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(count), if count == 1 { "" } else { "s" })
}

pub(super) fn ago(at: SystemTime) -> Html {
    html! { time datetime=(timestamp(at)) title=(timestamp_in_seconds(at)) { (age(at)) " ago" } }
}

/// A time, with its distance from now on a second line.
pub(super) fn moment(at: SystemTime) -> Html {
    html! {
        (timestamp_in_seconds(at))
        div.muted { @match at.elapsed() {
            Ok(age) => { (elapsed(age)) " ago" }
            Err(ahead) => { "in " (elapsed(ahead.duration())) }
        } }
    }
}

pub(super) fn failure(failure: &Failure) -> Html {
    html! {
        div.notice.bad role="alert" {
            strong { (prose(failure.text())) }
            @if let Some(advice) = failure.advice() { p { (prose(advice)) } }
        }
    }
}

/// A missing table is no alarm: many systems have only an outbox, or only sagas.
pub(super) fn table_failure(table: &str, error: &Failure) -> Html {
    match error.exit() {
        Exit::NotFound => {
            html! { p.muted { "Table " (table) " is missing, or hidden from this user." } }
        }
        _ => failure(error),
    }
}

pub(super) fn empty(title: &str, text: &str) -> Html {
    html! { div.empty { strong { (title) } p { (text) } } }
}

pub(super) fn no_database() -> Html {
    empty("No database", "Set ACEMQ_DATABASE_URL and start the console again.")
}

/// A POST form. Its subject is in the `action` URL, where any character survives.
pub(super) fn post(app: &App, action: &str, content: Html) -> Html {
    html! {
        form method="post" action=(action) {
            input type="hidden" name="csrf" value=(app.access.csrf);
            (content)
        }
    }
}

/// A form in which the operator types a text. Its `action` has a query, and shows the form again if
/// it is opened as a page.
pub(super) fn text_form(app: &App, action: &str, content: Html) -> Html {
    post(app, &format!("{action}&{HAS_PAGE}="), content)
}

/// Marks the text of a form as not stored. The script shows it too, if the browser has a draft.
pub(super) fn draft_note(key: &str, blank_form: &str, is_draft: bool) -> Html {
    html! {
        span.draft hidden[!is_draft] {
            span.badge.warning { "unsent draft" } " " a href=(blank_form) data-drops=(key) { "Drop draft" }
        }
    }
}

/// Takes a new snapshot, and leads to `next`, which is a page of that queue.
pub(super) fn read_button(app: &App, queue: &str, next: &str, is_primary: bool) -> Html {
    let action = link(&format!("{}/read", queue_path("snapshots", queue)), &[("from", next)]);
    post(app, &action, html! { button.primary[is_primary] { "Read queue" } })
}

/// The links to the pages before and after this one, counted from 1.
pub(super) fn page_links(page: usize, has_next: bool, href: impl Fn(usize) -> String) -> Html {
    html! {
        nav.pages aria-label="Pages" {
            @if page > 1 { a.button rel="prev" data-key="p" href=(href(page - 1)) { "Previous" } }
            @if has_next { a.button rel="next" data-key="n" href=(href(page + 1)) { "Next" } }
        }
    }
}

/// A button that leads to a preview. Left out in read-only mode.
pub(super) fn act(app: &App, action: &str, class: &str, label: &str) -> Html {
    html! { @if app.may_act() { (post(app, action, html! { button class=(class) { (label) } })) } }
}

/// A labelled value in a `dl`. Left out if there is none.
pub(super) fn field(name: &str, value: Option<impl maud::ToHtml>) -> Html {
    html! { @if let Some(value) = value { div { dt { (name) } dd { (value) } } } }
}

/// Preformatted text, with a note if it is truncated.
pub(super) fn block(text: &str) -> Html {
    html! {
        pre tabindex="0" { code { (cut(text, LARGEST)) } }
        @if text.len() > LARGEST {
            p.muted { "Showing the first " (size(LARGEST)) " of " (size(text.len())) "." }
        }
    }
}

/// A body as text, or else the start of it as a hex dump.
pub(super) fn body(body: &Decoded<'_>) -> Html {
    let start = &body.bytes[..body.bytes.len().min(DUMPED)];
    html! {
        @if let Some(text) = body.formatted() { (block(&text)) } @else {
            (block(&Body::new(Some("application/octet-stream"), start).shown()))
            @if body.bytes.len() > DUMPED { p.muted { "Showing the first " (size(DUMPED)) "." } }
        }
    }
}

/// The form of the search over all queues and tables.
pub(super) fn search_form(app: &App, text: &str) -> Html {
    html! {
        form.search method="post" action="/snapshots/search" role="search" {
            input type="search" name="search" value=(text) placeholder="Id, correlation id or text"
                aria-label="Search messages and sagas" data-key="/" required;
            input type="hidden" name="csrf" value=(app.access.csrf);
            button { "Search" }
        }
    }
}

/// A link to the timeline of a message or saga instance.
pub(super) fn trace_link(id: &str) -> Html {
    html! { a.button href=(link("/search", &[("search", id)])) { "Trace" } }
}

/// Why a row matched.
pub(super) fn excerpt(matched: &Match) -> Html {
    html! {
        div.match {
            span.badge { (matched.field) } " "
            code { (matched.before) mark { (matched.text) } (matched.after) }
        }
    }
}

pub(super) fn progress(action: &Action) -> Html {
    let (done, total) = action.progress();
    html! {
        div.progress role="status" {
            progress value=(done) max=(total.max(1)) aria-label="Progress" {}
            span { (number(done)) " of " (number(total)) }
        }
    }
}

/// A line chart of recent samples, from zero to their maximum.
pub(super) fn chart(series: &Series) -> Html {
    let peak = series.0.iter().copied().max().unwrap_or_default();
    // A few samples are stretched over the whole width.
    let step = (2 * SAMPLES) as f64 / series.0.len().saturating_sub(1).max(1) as f64;
    let point = |(at, sample): (usize, &u64)| {
        format!("{:.1},{:.1}", at as f64 * step, 26.0 - 22.0 * *sample as f64 / peak.max(1) as f64)
    };
    let points = series.0.iter().enumerate().map(point).collect::<Vec<_>>().join(" ");
    let width = 2 * SAMPLES;
    let label = format!("Recent peak: {}", number(peak));
    html! {
        svg.chart viewBox={ "0 0 " (width) " 28" } preserveAspectRatio="none" role="img" {
            title { (label) }
            @if series.0.len() > 1 { polygon points={ "0,27 " (points) " " (width) ",27" } {} }
            polyline points=(points) {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::number;

    #[test]
    fn numbers_are_grouped_by_thousands() {
        assert_eq!([0, 999, 1_000, 1_002_030].map(number), ["0", "999", "1,000", "1,002,030"]);
    }
}
