//! The dead-letter queues with their reasons, and the notes on what a snapshot lacks.

use std::cmp::Reverse;

use axum::{
    http::Uri,
    response::{IntoResponse as _, Redirect, Response},
};
use maud::{Html, html};
use serde::Deserialize;

use super::{
    freshness::{change, is_current, is_pending},
    parameters::Parameters,
    parts::{ago, amount, chart, empty, failure, number, read_button, search_form},
    quorum::{Origin, offer},
    request::{Page, State, link, query, queue_path},
    view::{View, prose},
};
use crate::{
    commands::{
        console::{
            app::{App, Indexed},
            readings::Series,
            snapshot::{Cause, Causes, Summary},
        },
        dlq::{
            DEAD_LETTERS, home_of,
            unanswered::{self, is_unanswered},
        },
    },
    failure::{Failure, Result},
};

/// How many reasons of a queue are shown before "other reasons" is opened.
const SHOWN_CAUSES: usize = 4;

#[derive(Deserialize)]
struct Wanted {
    queue: Option<String>,
}

pub(super) async fn list(app: State, uri: Uri) -> Page<Response> {
    if let Some(name) = query::<Wanted>(&uri)?.queue {
        let suffix = if home_of(&name).is_some() { "" } else { DEAD_LETTERS };
        let path = queue_path("dead-letters", &format!("{name}{suffix}"));
        return Ok(Redirect::to(&path).into_response());
    }
    let parameters: Parameters = query(&uri)?;
    let Parameters { since, until, .. } = parameters.filter();
    let period = Parameters { since, until, ..Parameters::default() };
    let summaries = summaries(&app, Origin::DeadLetters, &period).await;
    let content = html! {
        div.title { h1 { "Dead letters" } (search_form(&app, "")) }
        section.card {
            form.filter method="post" action="/snapshots/filter" {
                input type="hidden" name="csrf" value=(app.access.csrf);
                (period.period_fields("Failed since", "2h"))
                button { "Filter" }
                @if period.since.is_some() || period.until.is_some() { a href="/dead-letters" { "Clear" } }
            }
            @if let Ok(summaries) = &summaries { (summaries) }
        }
    };
    let view = View::new("Dead letters", content).live();
    Ok(view.refusing(summaries.err().map(View::from)).into_response())
}

/// The watched queues that hold dead letters, the largest first.
pub(super) fn with_dead_letters(app: &App) -> Vec<(String, Series)> {
    let readings = app.readings.lock();
    let watched = readings.depths().filter(|(name, _)| home_of(name).is_some());
    // The messages that an action holds are not counted as ready.
    let held = watched
        .filter(|(name, depth)| depth.latest() > 0 || app.actions.running_on(name).is_some());
    let mut queues: Vec<_> = held.map(|(name, series)| (name.clone(), series.clone())).collect();
    queues.sort_by_key(|(_, series)| Reverse(series.latest()));
    queues
}

/// Why a sample has found no queue of some kind.
pub(super) fn why_none(app: &App) -> &'static str {
    if !app.queues.is_empty() {
        "None exists for the names on the command line."
    } else if app.management.lock().is_ok() {
        "The management API lists none in this virtual host."
    } else {
        "Without the management API, name them: acemq console QUEUE…"
    }
}

/// Says why no queue is known, if none is.
fn unknown_queues(app: &App) -> Option<Html> {
    match &app.readings.lock().queues {
        None => Some(html! { p.muted { "Connecting…" } }),
        Some(Err(error)) => Some(failure(error)),
        Some(Ok(queues)) if queues.keys().any(|name| home_of(name).is_some()) => None,
        Some(Ok(_)) => Some(empty("No dead-letter queues found", why_none(app))),
    }
}

/// Each queue that holds dead letters, with its reasons in the period of `filter`.
pub(super) async fn summaries(app: &App, origin: Origin, filter: &Parameters) -> Result<Html> {
    let period = filter.selection()?.period;
    if let Some(why) = unknown_queues(app) {
        return Ok(why);
    }
    let mut sections = Vec::new();
    for (name, series) in with_dead_letters(app) {
        let Indexed { snapshot, failure, .. } = app.indexed(&name);
        let details = match snapshot {
            None if is_pending(app, &name) => html! { div.notice.busy { "Reading the queue…" } },
            None => html! { p.muted { (why_unread(failure.as_deref())) } },
            Some(snapshot) => {
                let found = snapshot.causes(period).await?;
                let summary = snapshot.summary();
                let is_current = is_current(app, &name, &summary);
                let list = link(&queue_path("dead-letters", &name), filter);
                html! {
                    @if !is_current && is_pending(app, &name) { div.notice.busy { "Reading the queue…" } }
                    @else if let Some(change) = change(app, &name, &summary) {
                        div.notice.warning.title {
                            span { strong { "These reasons are out of date." } " " (change) }
                            (read_button(app, &name, &list, false))
                        }
                    }
                    (causes(&name, &found, filter, is_current))
                    @if period.is_bounded() { (period_note(&found, &summary, is_current)) }
                    p.muted { "From a snapshot of " (number(summary.count)) ", taken " (ago(snapshot.taken_at)) "." }
                }
            }
        };
        sections.push(html! {
            div.queue {
                div.gauge {
                    a.name href=(link(&queue_path("dead-letters", &name), filter)) data-row { (name) }
                    (chart(&series)) b { (number(series.latest())) }
                }
                (details)
            }
        });
    }
    let watched = app.readings.lock().depths().filter(|(name, _)| home_of(name).is_some()).count();
    Ok(html! {
        (offer(app, origin, filter))
        @if sections.is_empty() {
            (empty("No dead letters", &format!("Watching {}.", amount(watched as u64, "queue"))))
        }
        @for section in sections { (section) }
    })
}

/// Why a queue has no snapshot.
pub(super) fn why_unread(failure: Option<&Failure>) -> Html {
    prose(failure.map_or("Not read yet.", Failure::text))
}

/// What a filter on the time of failure has found, and what it cannot judge.
pub(super) fn period_note(found: &Causes, summary: &Summary, is_current: bool) -> Html {
    html! {
        p.muted {
            @if !is_current { "A count for this period needs a current snapshot." }
            @else if summary.unread > 0 {
                strong.stale { "No count for this period: the snapshot lacks the last " (amount(summary.unread, "message")) "." }
            } @else { (amount(found.total, "message")) " failed in this period." }
            @if summary.undated > 0 {
                " " strong.stale { "Left out: " (amount(summary.undated, "message")) " without a time of failure." }
            }
        }
    }
}

/// The reasons by frequency. That of the latest failure is always among those shown.
pub(super) fn causes(queue: &str, causes: &Causes, filter: &Parameters, has_counts: bool) -> Html {
    let (shown, others) = causes.listed.split_at(causes.listed.len().min(SHOWN_CAUSES));
    let sum = |causes: &[Cause]| causes.iter().map(|cause| cause.count).sum::<u64>();
    let is_current = |cause: &Cause| filter.reason.as_ref() == Some(&cause.name);
    let list = |part: &[Cause]| {
        let mut part = Vec::from_iter(part);
        part.sort_by_key(|cause| Reverse(cause.count));
        html! { ul.causes { @for cause in part {
            @let only = Parameters { reason: Some(cause.name.clone()), ..filter.clone() };
            li {
                a href=(link(&queue_path("dead-letters", queue), &only))
                    aria-current=[is_current(cause).then_some("true")] { (cause.name) }
                @if let Some((first, last)) = cause.span {
                    small.muted { @if first != last { "first " (ago(first)) ", last " } (ago(last)) }
                }
                meter value=(cause.count) max=(causes.total) aria-hidden="true" {}
                span { @if has_counts { (number(cause.count)) } }
            }
        } } }
    };
    let has_unanswered = causes.listed.iter().any(|cause| is_unanswered(&cause.name));
    let unlisted = causes.total - sum(&causes.listed);
    html! {
        div {
            (list(shown))
            @if !others.is_empty() {
                details.others open[others.iter().any(is_current)] {
                    summary { "other reasons" span { @if has_counts { (number(causes.total - sum(shown))) } } }
                    (list(others))
                    @if unlisted > 0 { p.muted { "Rarer reasons are not listed. Search for them." } }
                }
            }
            @if has_unanswered { p.muted { (prose(unanswered::ADVICE)) } }
        }
    }
}
