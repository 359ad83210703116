//! The actions of earlier runs of the console.

use std::path::PathBuf;

use maud::html;

use super::{
    outcome::{self, Row, UNKNOWN},
    parts::{field, number},
    view::View,
};
use crate::{
    commands::console::{app::App, history::PastAction},
    duration::parse_timestamp,
    output::timestamp_in_seconds,
};

pub(super) fn find<'a>(app: &'a App, id: &str) -> Option<&'a PastAction> {
    app.history.actions.iter().find(|action| action.id == id)
}

pub(super) fn saved_file(app: &App, action: &PastAction) -> Option<PathBuf> {
    action.saved_file(app.discard_dir.as_ref()?)
}

pub(super) fn row(action: &PastAction) -> Row<'_> {
    Row {
        id: &action.id,
        title: action.title(),
        details: action.details.iter().map(|(name, value)| (&**name, &**value)).collect(),
        state: action.state(),
        done: action.done,
        started_at: parse_timestamp(&action.time),
        user: action.user.as_ref(),
    }
}

pub(super) fn show(app: &App, action: &PastAction) -> View {
    let state = action.state();
    let done = match action.done {
        Some(done) if state != UNKNOWN => format!("{} of {}", number(done), number(action.count)),
        confirmed => outcome::done(state, confirmed),
    };
    let has_file = saved_file(app, action).is_some();
    let content = html! {
        section.card.action {
            div.title { h1 { (action.title()) } span #state { (outcome::badge(state)) } }
            dl {
                @for (name, value) in &action.details { (field(&name.replace('_', " "), Some(value))) }
                (field("broker", action.broker.as_ref()))
                (field("started", parse_timestamp(&action.time).map(timestamp_in_seconds)))
                (field("confirmed by", action.user.as_ref()))
                (field("done", Some(done)))
            }
            @if action.done.is_none() {
                div.notice.warning {
                    strong { "The audit log has no end for this action, so it may be partly done." }
                    p { "Messages that it replayed or saved may also still be in their queue." }
                    @if has_file { p { "Restore them with " code { "acemq dlq import --skip-existing" } "." } }
                }
            }
            @if let Some(error) = &action.error { (outcome::notice(state, error, None)) }
            div.buttons {
                a.button href="/actions" autofocus { "Back" }
                @if has_file {
                    a.button href={ "/actions/" (action.id) "/discarded.jsonl" } { "Download discarded messages" }
                }
            }
        }
    };
    View::new(action.title(), content)
}
