//! The frame around every page, and the headers of every response.

use axum::{
    extract::Request,
    http::{HeaderName, HeaderValue, Method, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use maud::{DOCTYPE, Html, html};

use super::{
    prefix,
    request::{Operator, State},
    view::View,
};
use crate::{commands::console::app::App, output::escape};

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

const SECTIONS: [(&str, &str); 6] = [
    ("/", "Overview"),
    ("/dead-letters", "Dead letters"),
    ("/outbox", "Outbox"),
    ("/sagas", "Sagas"),
    ("/actions", "Activity"),
    ("/search", "Search"),
];

/// Turns a [`View`] into HTML, and adds the security headers to every response.
pub(super) async fn render(app: State, request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let is_get = request.method() == Method::GET;
    let mut response = next.run(request).await;
    if let Some(mut view) = response.extensions_mut().remove::<View>() {
        let operator = response.extensions().get::<Operator>();
        view.refresh = view.refresh.filter(|_| is_get);
        let page = prefix::in_page(
            app.proxy.prefix(),
            frame(&view, &app, operator, &path, is_get).into_string(),
        );
        response =
            (view.status, axum::response::Html(with_visible_controls(&page))).into_response();
    }
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Control characters and bidirectional marks could make one id look like another, so they are shown
/// as escapes. A text field keeps them, because its text is submitted again.
fn with_visible_controls(page: &str) -> String {
    const FIELDS: [&str; 3] = ["textarea ", "input type=\"text\"", "input type=\"search\""];
    // Templates escape every `<` in a text or a value, so each part starts with a real tag.
    let parts = page.split_inclusive('<').map(|part| {
        let is_field = FIELDS.iter().any(|tag| part.starts_with(tag));
        if is_field { part.into() } else { escape::lines(part) }
    });
    parts.collect()
}

fn frame(view: &View, app: &App, operator: Option<&Operator>, path: &str, is_get: bool) -> Html {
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
                    @if let Some(operator) = operator {
                        nav aria-label="Sections" {
                            @for (at, (href, name)) in SECTIONS.iter().enumerate() {
                                a href=(href) data-key=(at + 1)
                                    aria-current=[(current == Some(at)).then_some("page")] { (name) }
                            }
                        }
                        @if !app.may_act() { span.badge.warning { "read-only" } }
                        span.broker {
                            @if app.is_demo { "demo" } @else { (app.broker()) }
                        }
                        @if let Some(user) = &operator.user { span.badge.line #user { (user) } }
                    }
                    button #theme type="button" data-key="t" { "Theme" }
                }
                div #offline .notice.bad role="alert" hidden {
                    "The console does not respond, so this page may be out of date. Check that "
                    code { "acemq console" } " is running."
                }
                div #kept .notice.bad role="alert" hidden {
                    strong {} " This page may be out of date. What you have typed is kept."
                }
                main #main data-refresh=[view.refresh] data-posted[!is_get] { (view.content) }
                @if operator.is_some() {
                    footer {
                        span { kbd { "1" } "–" kbd { "6" } " sections" }
                        span { kbd { "/" } " search" }
                        span { kbd { "j" } kbd { "k" } " rows" }
                        span { kbd { "x" } " select" }
                        span { kbd { "n" } kbd { "p" } " pages" }
                        span { kbd { "t" } " theme" }
                    }
                }
            }
        }
    }
}
