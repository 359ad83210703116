//! A trace's entries as a timeline.

use std::time::SystemTime;

use maud::{Markup, html};

use super::{
    parts::{ago, excerpt, sentence},
    request::{link, queue_path},
};
use crate::{
    commands::{
        console::{app::App, decode::cut},
        trace::story::{Entry, Kind, Link, Step, Tone},
    },
    output::{elapsed, escape::one_line, timestamp},
};

/// Deeper follow-ups are not indented further.
const MAX_DEPTH: usize = 3;
/// How many bytes of a reason are shown. The step's own page has the rest.
const DETAIL: usize = 500;

pub(super) fn entry(app: &App, entry: &Entry) -> Markup {
    let trace = |id: &str| link("/search", &[("search", id)]);
    let page = entry.steps.iter().find_map(|step| href(app, step));
    let name = one_line(entry.name());
    html! {
        section.card.entry.{ "depth-" (entry.depth.min(MAX_DEPTH)) } {
            div.title {
                h2 { a.id href=(page.unwrap_or_else(|| trace(entry.name()))) data-row { (name) } }
                span.muted { @match entry.kind {
                    Kind::Saga => "saga",
                    Kind::Message => (one_line(entry.message_type.as_deref().unwrap_or_default())),
                } }
                @if let Some(cause) = entry.unshown_cause() {
                    span.muted { "Caused by " a.id href=(trace(cause)) { (one_line(cause)) } }
                } @else { span.muted { @if entry.depth > 0 { "Follow-up" } } }
            }
            @if let Some(matched) = &entry.matched { (excerpt(matched)) }
            ol.timeline { @for it in &entry.steps { (step(app, it)) } }
            @for note in &entry.notes { p.muted { (sentence(note)) } }
        }
    }
}

fn step(app: &App, step: &Step) -> Markup {
    let tone = match step.tone {
        Tone::Good => "ok",
        Tone::Pending => "running",
        Tone::Unknown => "warning",
        Tone::Bad => "bad",
    };
    html! {
        li.(tone) {
            span.badge { (step.state) }
            div {
                @if let Some(href) = href(app, step) { a href=(href) { (step.place.name()) } }
                @else { (step.place.name()) }
                @for detail in &step.details {
                    p.muted { (one_line(cut(detail, DETAIL))) @if detail.len() > DETAIL { "…" } }
                }
            }
            span.muted { @if let Some(at) = step.at { (moment(at)) } }
        }
    }
}

fn moment(at: SystemTime) -> Markup {
    match at.elapsed() {
        Ok(_) => ago(at),
        Err(ahead) => {
            let exact = timestamp(at);
            html! { time datetime=(exact) title=(exact) { "in " (elapsed(ahead.duration())) } }
        }
    }
}

fn href(app: &App, step: &Step) -> Option<String> {
    Some(match step.link.as_ref()? {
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
