//! What a handler returns.

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use maud::{Html, html};

use crate::{exit::Exit, failure::Failure};

/// The content of a page. The layout adds the frame.
#[derive(Clone)]
pub(super) struct View {
    pub(super) status: StatusCode,
    pub(super) title: String,
    pub(super) content: Html,
    /// Milliseconds between updates in the browser.
    pub(super) refresh: Option<u32>,
    /// The message of a problem, without its page.
    alert: Option<Html>,
}

impl View {
    pub(super) fn new(title: impl Into<String>, content: Html) -> Self {
        Self { status: StatusCode::OK, title: title.into(), content, refresh: None, alert: None }
    }

    pub(super) fn problem(status: StatusCode, text: &str, advice: &str) -> Self {
        let title = status.canonical_reason().unwrap_or("Error");
        let alert = html! {
            div.notice.bad role="alert" { strong { (prose(text)) } p { (prose(advice)) } }
        };
        let content = html! { h1 { (title) } (alert) };
        Self { status, alert: Some(alert), ..Self::new(title, content) }
    }

    /// Shows the message of a refused request above this page, so that its form stays.
    pub(super) fn refusing(self, refusal: impl Into<Option<Self>>) -> Self {
        let Some(Self { status, alert, content, refresh, .. }) = refusal.into() else {
            return self;
        };
        let content = html! { (alert.unwrap_or(content)) (self.content) };
        Self { status, content, refresh: self.refresh.or(refresh), ..self }
    }

    pub(super) fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub(super) fn live(self) -> Self {
        self.refresh(2_000)
    }

    pub(super) fn refresh(self, millis: u32) -> Self {
        Self { refresh: Some(millis), ..self }
    }
}

impl From<Failure> for View {
    fn from(failure: Failure) -> Self {
        let problem =
            |status| Self::problem(status, failure.text(), failure.advice().unwrap_or_default());
        match failure.exit() {
            Exit::Usage => problem(StatusCode::BAD_REQUEST),
            Exit::NotFound => problem(StatusCode::NOT_FOUND),
            Exit::Unreachable | Exit::TimedOut => problem(StatusCode::SERVICE_UNAVAILABLE).live(),
            _ => problem(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }
}

impl IntoResponse for View {
    fn into_response(self) -> Response {
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}

/// An error text of the CLI as a sentence. A name at its start, as in `orders: …` or
/// `checkout/o-1 …`, keeps its case.
pub(super) fn sentence(text: &str) -> String {
    let mut sentence = text.to_owned();
    let first_word = text.split([' ', ',']).next().unwrap_or_default();
    if !first_word.is_empty() && first_word.chars().all(|c| c.is_ascii_lowercase()) {
        sentence[..1].make_ascii_uppercase();
    }
    if !text.is_empty() && !text.ends_with(['.', '?', '…']) {
        sentence.push('.');
    }
    sentence
}

/// The same as HTML.
pub(super) fn prose(text: &str) -> Html {
    with_code(&sentence(text))
}

/// Shows the parts between backticks as code. Backticks that do not pair up stay as they are.
pub(super) fn with_code(text: &str) -> Html {
    let is_paired = text.matches('`').count().is_multiple_of(2);
    html! {
        @for (index, part) in text.split(|c| is_paired && c == '`').enumerate() {
            @if index % 2 == 0 { (part) } @else { code { (part) } }
        }
    }
}
