//! How an action has ended, in the same words for this run and for the audit log of earlier ones.
//!
//! A state is named as in that log, which may come from another release.

use std::time::SystemTime;

use maud::{Html, html};

use super::{
    parts::{ago, number},
    view::prose,
};

pub(super) const UNKNOWN: &str = "unknown";
const PARTIAL: &str = "partial";

/// An action in the Activity list.
pub(super) struct Row<'a> {
    pub(super) id: &'a str,
    pub(super) title: &'a str,
    pub(super) details: Vec<(&'a str, &'a str)>,
    pub(super) state: &'a str,
    /// `None` if the audit log has no end for it.
    pub(super) done: Option<u64>,
    pub(super) started_at: Option<SystemTime>,
    pub(super) user: Option<&'a String>,
}

impl Row<'_> {
    pub(super) fn render(&self) -> Html {
        let first = |names: &[&str]| {
            self.details.iter().find(|(name, _)| names.contains(name)).map(|(_, value)| *value)
        };
        html! { tr {
            td { a.whole href={ "/actions/" (self.id) } data-row { (self.title) } }
            td {
                @if let Some(subject) = first(&["instance", "message", "record", "saga"]) {
                    span.id { (subject) }
                    @if let Some(step) = first(&["step"]) { " at " (step) }
                    " in "
                }
                (first(&["queue", "table"]).unwrap_or_default())
            }
            td { (badge(self.state)) }
            td.number data-label="Done" { (done(self.state, self.done)) }
            td.muted {
                @if let Some(at) = self.started_at { (ago(at)) }
                @if let Some(user) = self.user { " by " (user) }
            }
        } }
    }
}

pub(super) fn badge(state: &str) -> Html {
    match state {
        PARTIAL => html! { span.badge.partial.warning { "partly done" } },
        UNKNOWN => html! { span.badge.unknown.warning { "outcome unknown" } },
        _ => html! { span.badge.(state) { (state) } },
    }
}

/// How many messages, records or instances were changed.
pub(super) fn done(state: &str, confirmed: Option<u64>) -> String {
    match (state, confirmed) {
        (_, None) | (UNKNOWN, Some(0)) => "unknown".to_owned(),
        (UNKNOWN, Some(confirmed)) => format!("at least {}", number(confirmed)),
        (_, Some(done)) => number(done),
    }
}

/// Why the action is not simply done.
pub(super) fn notice(state: &str, text: &str, advice: Option<&str>) -> Html {
    let tone = if matches!(state, PARTIAL | UNKNOWN) { "warning" } else { "bad" };
    html! {
        div.notice.(tone) role="alert" {
            @if state == UNKNOWN {
                strong { "The action may have taken effect, or may still do so. Check before you repeat it." }
                p { (prose(text)) }
            } @else { strong { (prose(text)) } }
            @if let Some(advice) = advice { p { (prose(advice)) } }
        }
    }
}
