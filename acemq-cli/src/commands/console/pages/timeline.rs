//! A trace's timelines.

use std::time::SystemTime;

use maud::{Html, html};

use super::{
    parts::{ago, excerpt},
    request::{link, queue_path},
    view::with_code,
};
use crate::{
    commands::{
        console::{app::App, decode::cut},
        trace::{
            rows::{Row, Timeline},
            story::{Link, Place, Tone},
        },
    },
    output::{elapsed, escape::one_line, timestamp, timestamp_in_seconds},
};

/// How many bytes of a reason are shown. The row's own page has the rest.
const DETAIL: usize = 500;

pub(super) fn timeline(app: &App, timeline: &Timeline<'_>) -> Html {
    html! {
        section.card {
            @if let Some(matched) = timeline.matched { (excerpt(matched)) }
            ol.timeline { @for (index, item) in timeline.rows.iter().enumerate() {
                // A saga's last row names it again, and the keyboard skips it.
                (row(app, item, index == 0 || item.depth > 0))
            } }
        }
    }
}

pub(super) const fn class(tone: Tone) -> &'static str {
    match tone {
        Tone::Good => "ok",
        Tone::Gone => "gone",
        Tone::Pending => "running",
        Tone::Unknown => "warning",
        Tone::Bad => "bad",
    }
}

fn row(app: &App, row: &Row<'_>, is_first_mention: bool) -> Html {
    let trace = |id: &str| link("/search", &[("search", id)]);
    let page = row.link.and_then(|target| href(app, target));
    let place = row.place.map(Place::name).unwrap_or_default();
    html! {
        li.(class(row.tone)).{ "depth-" (row.depth) } {
            span.badge { (row.state.as_str()) }
            div {
                @if let Some(entry) = row.entry {
                    strong { (one_line(entry.label())) } " "
                    a.id href=(page.unwrap_or_else(|| trace(entry.name()))) data-row[is_first_mention] {
                        (one_line(entry.name()))
                    }
                    " " span.muted {
                        @if let Some(database) = row.database() { "in " (database) }
                        @if let Some(cause) = entry.unshown_cause() {
                            " caused by " a.id href=(trace(cause)) { (one_line(cause)) }
                        }
                    }
                } @else if let Some(page) = page { a href=(page) { (place) } } @else { (place) }
                @for detail in &row.details {
                    p.muted { (with_code(&one_line(cut(detail, DETAIL)))) @if detail.len() > DETAIL { "…" } }
                }
            }
            span.muted { @if let Some(at) = row.at { (moment(at)) } }
        }
    }
}

fn moment(at: SystemTime) -> Html {
    match at.elapsed() {
        Ok(_) => ago(at),
        Err(ahead) => {
            let title = timestamp_in_seconds(at);
            html! { time datetime=(timestamp(at)) title=(title) { "in " (elapsed(ahead.duration())) } }
        }
    }
}

fn href(app: &App, target: &Link) -> Option<String> {
    Some(match target {
        Link::Letter { queue, fingerprint, position } => {
            format!("{}/{fingerprint}?position={position}", queue_path("dead-letters", queue))
        }
        // The first database is then that of another service.
        _ if app.stores.is_none() => return None,
        Link::Record { table, id } => link("/outbox/record", &[("table", table), ("id", id)]),
        Link::Saga { table, saga, id } => {
            link("/sagas/instance", &[("table", table), ("saga", saga), ("id", id)])
        }
    })
}
