//! The Host, token, CSRF and read-only checks that precede every page.

use std::net::SocketAddr;

use axum::{
    Extension,
    body::{Bytes, to_bytes},
    extract::{ConnectInfo, Request},
    http::{HeaderMap, Method, StatusCode, header, request::Parts, uri::Authority},
    middleware::Next,
    response::{IntoResponse as _, Redirect, Response},
};
use maud::html;

use super::{
    request::{HAS_PAGE, Operator, State, link},
    view::View,
};
use crate::commands::console::{access::matches, app::App};

/// Room for the largest editable body, percent-encoded.
const MAX_FORM: usize = 1024 * 1024;
/// Room for a token. A client that has not signed in cannot make the console buffer more.
const MAX_SIGN_IN_FORM: usize = 16 * 1024;

/// The only POST requests in read-only mode are under this path: start or stop reading a queue.
const READING: &str = "/snapshots/";

/// Runs every check before a page's handler.
pub(super) async fn guard(
    app: State,
    Extension(ConnectInfo(peer)): Extension<ConnectInfo<SocketAddr>>,
    request: Request,
    next: Next,
) -> Response {
    let access = &app.access;
    let (mut parts, body) = request.into_parts();
    let is_read = matches!(parts.method, Method::GET | Method::HEAD);
    // A probe may use any host name, and learns only that the console is running.
    if is_read && parts.uri.path() == "/healthz" {
        return "ok\n".into_response();
    }
    let host = text(&parts.headers, "host").and_then(|host| host.parse::<Authority>().ok());
    let Some(host) = host.filter(|host| access.accepts_host(host)) else {
        let advice = "use the URL that the console printed, or start it with --allow-host NAME";
        return forbidden("this host name is not allowed", advice);
    };
    if is_read && parts.uri.path().starts_with("/assets/") {
        return next.run(Request::from_parts(parts, body)).await;
    }
    let has_session = access.has_session(&parts.headers);
    let body = match to_bytes(body, if has_session { MAX_FORM } else { MAX_SIGN_IN_FORM }).await {
        Ok(body) => body,
        Err(_) if !has_session => Bytes::new(),
        Err(_) => {
            let advice = "use `acemq dlq replay` for a body of this size";
            return View::problem(StatusCode::PAYLOAD_TOO_LARGE, "the form exceeds 1 MiB", advice)
                .into_response();
        }
    };
    let mut query = pairs(parts.uri.query().unwrap_or_default().as_bytes());
    let mut fields = pairs(&body);
    let token = take(if is_read { &mut query } else { &mut fields }, "token");
    let is_page = take(&mut query, HAS_PAGE).is_some() || is_read || token.is_some();
    // A path that starts with two slashes would redirect to another host.
    let target = link(&format!("/{}", parts.uri.path().trim_start_matches(['/', '\\'])), &query);
    if token.as_ref().is_some_and(|token| matches(token.trim().as_bytes(), &access.token)) {
        return ([(header::SET_COOKIE, cookie(&app, &parts))], Redirect::to(&target))
            .into_response();
    }
    if !has_session {
        let target = if is_page { &*target } else { "/" };
        return sign_in(&app, target, token.is_some()).into_response();
    }
    if !is_read {
        if !app.may_act() && !parts.uri.path().starts_with(READING) {
            return forbidden("the console is read-only", "start it without --read-only to act");
        }
        if text(&parts.headers, "origin")
            .is_some_and(|origin| !access.accepts_origin(origin, &host))
        {
            let advice = "behind a proxy, pass the name in the address bar to --allow-host";
            return forbidden("the form came from another site", advice);
        }
        if !take(&mut fields, "csrf").is_some_and(|csrf| matches(csrf.as_bytes(), &access.csrf)) {
            return forbidden(
                "the form did not come from this console",
                "reload the page and retry",
            );
        }
    }
    let operator = Operator { peer, user: app.proxy.user(peer.ip(), &parts.headers) };
    parts.extensions.insert(operator.clone());
    let mut response = next.run(Request::from_parts(parts, body.into())).await;
    response.extensions_mut().insert(operator);
    response
}

fn cookie(app: &App, request: &Parts) -> String {
    let path = Some(app.proxy.prefix()).filter(|prefix| !prefix.is_empty()).unwrap_or("/");
    let is_tls = text(&request.headers, "x-forwarded-proto") == Some("https");
    let secure = if is_tls { "; Secure" } else { "" };
    // Lax, so that a deep link works from a chat or a ticket. No GET request moves a message.
    format!("{}; Path={path}; HttpOnly; SameSite=Lax{secure}", app.access.cookie())
}

/// Asks for the token, and then opens `target`. A POST keeps the token out of a proxy's log.
fn sign_in(app: &App, target: &str, was_wrong: bool) -> View {
    let content = html! {
        form.card.sign-in method="post" action=(target) {
            h1 { "Sign in" }
            p.muted {
                @if app.access.is_token_generated {
                    "Enter the token from the URL that the console printed at its last start."
                } @else { "Enter the token from the console's token file." }
            }
            @if was_wrong { div.notice.bad role="alert" { "The token is wrong." } }
            label { "Token" input type="password" name="token" autocomplete="off" required autofocus; }
            button.primary { "Sign in" }
        }
    };
    View::new("Sign in", content).status(StatusCode::UNAUTHORIZED)
}

fn forbidden(text: &str, advice: &str) -> Response {
    View::problem(StatusCode::FORBIDDEN, text, advice).into_response()
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

fn pairs(encoded: &[u8]) -> Vec<(String, String)> {
    serde_urlencoded::from_bytes(encoded).unwrap_or_default()
}

fn take(pairs: &mut Vec<(String, String)>, name: &str) -> Option<String> {
    pairs.iter().position(|(key, _)| key == name).map(|at| pairs.remove(at).1)
}
