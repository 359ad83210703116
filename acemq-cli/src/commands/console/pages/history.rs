//! The actions of earlier runs of the console.

use std::path::PathBuf;

use maud::{Markup, html};

use super::{
    parts::{ago, field, number, sentence},
    view::View,
};
use crate::commands::console::{app::App, history::PastAction};

pub(super) fn find<'a>(app: &'a App, id: &str) -> Option<&'a PastAction> {
    app.history.iter().find(|action| action.id == id)
}

pub(super) fn saved_file(app: &App, action: &PastAction) -> Option<PathBuf> {
    action.saved_file(app.discard_dir.as_ref()?)
}

pub(super) fn row(action: &PastAction) -> Markup {
    html! { tr {
        td { a href={ "/actions/" (action.id) } data-row { (action.title()) } }
        td { @if let Some(subject) = action.subject() { (subject) } }
        td { span.badge.(action.state()) { (action.state()) } }
        td.number data-label="Done" { @if let Some(done) = action.done { (number(done)) } @else { "unknown" } }
        td.muted {
            @if let Ok(at) = humantime::parse_rfc3339(&action.time) { (ago(at)) }
            @if let Some(user) = &action.user { " by " (user) }
        }
    } }
}

pub(super) fn show(app: &App, action: &PastAction) -> View {
    let done = action.done.map(|done| format!("{} of {}", number(done), number(action.count)));
    let has_file = saved_file(app, action).is_some();
    let content = html! {
        section.card.action {
            div.title { h1 { (action.title()) } span #state { span.badge.(action.state()) { (action.state()) } } }
            dl {
                @for (name, value) in &action.details { (field(&name.replace('_', " "), Some(value))) }
                (field("broker", action.broker.as_ref()))
                (field("started", Some(&action.time)))
                (field("confirmed by", action.user.as_ref()))
                (field("done", done))
            }
            @if action.done.is_none() {
                div.notice.warning {
                    strong { "The audit log has no end for this action, so it may be partly done." }
                    p { "Messages that it replayed or saved may also still be in their queue." }
                    @if has_file { p { "Restore them with " code { "acemq dlq import --skip-existing" } "." } }
                }
            }
            @if let Some(error) = &action.error { div.notice.bad role="alert" { (sentence(error)) } }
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
