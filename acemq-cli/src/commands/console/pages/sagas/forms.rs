//! The forms in which an operator explains a decision about an instance.

use axum::{
    extract::Path,
    http::{StatusCode, Uri},
};
use maud::{Html, html};
use serde::Deserialize;

use super::links::Which;
use crate::commands::console::{
    app::App,
    pages::{
        parts::{draft_note, text_form},
        request::{Page, State, draft, link, query},
        view::View,
    },
};

/// Each has its own URL. That is how a live update tells forms apart, and so never moves the text or
/// the focus from one to another.
#[derive(Clone, Copy, Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case")]
pub(in super::super) enum Decision {
    Cancel,
    RuleOut,
    Abandon,
    Resolve,
}

impl Decision {
    fn name(self) -> &'static str {
        match self {
            Self::Cancel => "cancel",
            Self::RuleOut => "rule-out",
            Self::Abandon => "abandon",
            Self::Resolve => "resolve",
        }
    }

    /// The name of the text, in the form and in the audit log.
    pub(super) fn field(self) -> &'static str {
        match self {
            Self::Cancel => "reason",
            Self::RuleOut => "evidence",
            Self::Abandon | Self::Resolve => "note",
        }
    }

    pub(super) fn prompt(self) -> &'static str {
        match self {
            Self::Cancel => "Why it is cancelled",
            Self::RuleOut => "How you verified it",
            Self::Abandon => "What you did instead",
            Self::Resolve => "How it was fixed",
        }
    }

    fn button(self) -> &'static str {
        match self {
            Self::Cancel => "Cancel instance…",
            Self::RuleOut => "It did not happen…",
            Self::Abandon => "Abandon…",
            Self::Resolve => "Mark resolved…",
        }
    }

    fn form(self, app: &App, which: &Which, text: Option<&str>) -> Html {
        let fields = html! {
            input type="text" name=(self.field()) value=[text] placeholder=(self.prompt())
                aria-label=(self.prompt()) data-draft=(self.href(which)) required;
            button.danger[self != Self::Resolve] { (self.button()) }
            (draft_note(&self.href(which), &link("/sagas/instance", which), text.is_some_and(|it| !it.is_empty())))
        };
        text_form(app, &link(&format!("/sagas/{}", self.name()), which), fields)
    }

    /// The instance's page, on which a [`Draft`] fills this form. Also the key of the browser's copy.
    pub(super) fn href(self, which: &Which) -> String {
        format!("{}&decision={}", link("/sagas/instance", which), self.name())
    }

    /// A page of only this form, which needs no database and outlasts the instance's state.
    pub(super) fn page(self, app: &App, which: &Which, text: &str) -> View {
        let name = format!("{}/{}", which.saga, which.id);
        let content = html! {
            p.crumb { a href=(link("/sagas/instance", which)) { (name) } }
            h1 { (self.prompt()) }
            section.card { div.toolbar.resolve { (self.form(app, which, Some(text))) } }
        };
        View::new(name, content)
    }
}

/// Shows a form again after its operator had to sign in.
pub(in super::super) async fn explain(
    app: State,
    Path(decision): Path<Decision>,
    uri: Uri,
) -> Page {
    if !app.may_act() {
        let advice = "start it without --read-only to act";
        return Err(View::problem(StatusCode::FORBIDDEN, "the console is read-only", advice));
    }
    Ok(decision.page(&app, &query(&uri)?, ""))
}

/// The text of the form to which the operator has gone back from a preview, if any.
#[derive(Deserialize)]
pub(super) struct Draft {
    decision: Option<Decision>,
    step: Option<String>,
    #[serde(skip)]
    text: Option<String>,
}

impl Draft {
    pub(super) fn at(app: &App, uri: &Uri) -> Page<Self> {
        Ok(Self { text: draft(app, uri)?, ..query(uri)? })
    }

    /// Keeps the text in its form if the instance cannot be shown.
    pub(super) fn despite(&self, app: &App, which: &Which, refusal: View) -> View {
        match (self.decision, &self.text) {
            (Some(decision), Some(text)) => decision.page(app, which, text).refusing(refusal),
            _ => refusal,
        }
    }

    /// A form, with the text if it is that form's.
    pub(super) fn form(&self, app: &App, decision: Decision, which: &Which) -> Html {
        let is_own = self.decision == Some(decision) && self.step == which.step;
        decision.form(app, which, self.text.as_deref().filter(|_| is_own))
    }
}
