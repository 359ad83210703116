//! The frame around every page, and the headers of every response.

use axum::{
    extract::Request,
    http::{HeaderName, HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::{Html, IntoResponse, Response},
};
use maud::{DOCTYPE, Markup, html};

use super::{State, parts::sentence};
use crate::{commands::console::app::App, exit::Exit, failure::Failure, output::escape};

const HEADERS: [(HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // With `no-referrer`, browsers would send `Origin: null` with the console's own forms.
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
];

const SECTIONS: [(&str, &str); 5] = [
    ("/", "Overview"),
    ("/dead-letters", "Dead letters"),
    ("/outbox", "Outbox"),
    ("/sagas", "Sagas"),
    ("/actions", "Activity"),
];

/// The content of a page. [`render`] adds the frame.
#[derive(Clone)]
pub(crate) struct View {
    status: StatusCode,
    title: String,
    content: Markup,
    /// Milliseconds between updates in the browser.
    refresh: Option<u32>,
}

/// Marks a response that may show the navigation and the broker's address.
#[derive(Clone)]
struct SignedIn;

impl View {
    pub(super) fn new(title: impl Into<String>, content: Markup) -> Self {
        Self { status: StatusCode::OK, title: title.into(), content, refresh: None }
    }

    pub(crate) fn problem(status: StatusCode, text: &str, advice: &str) -> Self {
        let title = status.canonical_reason().unwrap_or("Error");
        let content = html! {
            h1 { (title) }
            div.notice.bad role="alert" { strong { (sentence(text)) } p { (sentence(advice)) } }
        };
        Self::new(title, content).status(status)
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

pub(crate) fn signed_in(mut response: Response) -> Response {
    response.extensions_mut().insert(SignedIn);
    response
}

/// Asks for the token. The form keeps the path and query, so a deep link survives it.
pub(crate) fn sign_in(query: &[(String, String)], was_wrong: bool, is_read: bool) -> View {
    let content = html! {
        form.card.sign-in method="get" action=[(!is_read).then_some("/")] {
            h1 { "Sign in" }
            p.muted { "Enter the token from the URL that the console printed at its last start." }
            @if was_wrong { div.notice.bad role="alert" { "The token is wrong." } }
            @for (name, value) in query.iter().filter(|_| is_read) {
                input type="hidden" name=(name) value=(value);
            }
            label { "Token" input type="password" name="token" autocomplete="off" required autofocus; }
            button.primary { "Sign in" }
        }
    };
    View::new("Sign in", content).status(StatusCode::UNAUTHORIZED)
}

/// Turns a [`View`] into HTML, and adds the security headers to every response.
pub(super) async fn render(app: State, request: Request, next: Next) -> Response {
    let (path, is_get) = (request.uri().path().to_owned(), request.method() == Method::GET);
    let mut response = next.run(request).await;
    if let Some(mut view) = response.extensions_mut().remove::<View>() {
        let app = response.extensions().get::<SignedIn>().map(|_| &**app);
        view.refresh = view.refresh.filter(|_| is_get);
        // Control characters and bidirectional marks could make one id look like another.
        let page = escape::lines(&frame(&view, app, &path).into_string()).into_owned();
        response = (view.status, Html(page)).into_response();
    }
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

fn frame(view: &View, app: Option<&App>, path: &str) -> Markup {
    let current = SECTIONS.iter().rposition(|(start, _)| path.starts_with(start));
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (view.title) " · acemq" }
                link rel="icon" href="/assets/icon.svg";
                link rel="stylesheet" href="/assets/console.css";
                script src="/assets/console.js" {}
            }
            body {
                a.skip href="#main" { "Skip to content" }
                header {
                    a.brand href="/" { img src="/assets/icon.svg" alt=""; "acemq" }
                    @if let Some(app) = app {
                        nav aria-label="Sections" {
                            @for (at, (href, name)) in SECTIONS.iter().enumerate() {
                                a href=(href) data-key=(at + 1)
                                    aria-current=[(current == Some(at)).then_some("page")] { (name) }
                            }
                        }
                        @if !app.may_act() { span.badge.warning { "read-only" } }
                        span.broker {
                            @if app.is_demo { "demo" } @else { (app.mq.consuming().address().unwrap_or_default()) }
                        }
                    }
                    button #theme type="button" data-key="t" { "Theme" }
                }
                div #offline .notice.bad role="alert" hidden {
                    "The console does not respond, so this page may be out of date. Check that "
                    code { "acemq console" } " is running."
                }
                main #main data-refresh=[view.refresh] { (view.content) }
                @if app.is_some() {
                    footer {
                        span { kbd { "1" } "–" kbd { "5" } " sections" }
                        span { kbd { "/" } " search" }
                        span { kbd { "j" } kbd { "k" } " rows" }
                        span { kbd { "n" } kbd { "p" } " pages" }
                        span { kbd { "t" } " theme" }
                    }
                }
            }
        }
    }
}
