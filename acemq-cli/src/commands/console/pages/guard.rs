//! The Host, token, CSRF and read-only checks that precede every page.

use axum::{
    body::to_bytes,
    extract::Request,
    http::{HeaderMap, HeaderName, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse as _, Redirect, Response},
};

use super::{
    State,
    layout::{View, sign_in, signed_in},
    link,
};
use crate::commands::console::access::matches;

/// Room for the largest editable body, percent-encoded.
const MAX_FORM: usize = 1024 * 1024;

/// The only POST requests in read-only mode are under this path: start or stop reading a queue.
const READING: &str = "/snapshots/";

/// Runs every check before a page's handler.
pub(super) async fn guard(app: State, request: Request, next: Next) -> Response {
    let (access, headers) = (&app.access, request.headers());
    let Some(host) = text(headers, header::HOST).filter(|host| access.accepts_host(host)) else {
        let advice = "use the URL that the console printed, or start it with --allow-host NAME";
        return forbidden("this host name is not allowed", advice);
    };
    let path = request.uri().path();
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if is_read && path.starts_with("/assets/") {
        return next.run(request).await;
    }
    let mut query = pairs(request.uri().query().unwrap_or_default().as_bytes());
    let token = query.iter().position(|(name, _)| name == "token").map(|at| query.remove(at).1);
    if is_read && token.as_ref().is_some_and(|it| matches(it.trim().as_bytes(), &access.token)) {
        // A path that starts with two slashes would redirect to another host.
        let target = link(&format!("/{}", path.trim_start_matches(['/', '\\'])), &query);
        // Lax, so that a deep link works from a chat or a ticket. No GET request changes anything.
        let cookie = format!("{}; Path=/; HttpOnly; SameSite=Lax", access.cookie());
        return ([(header::SET_COOKIE, cookie)], Redirect::to(&target)).into_response();
    }
    if !access.has_session(headers) {
        return sign_in(&query, token.is_some(), is_read).into_response();
    }
    if is_read {
        return signed_in(next.run(request).await);
    }
    if !app.may_act() && !path.starts_with(READING) {
        return forbidden("the console is read-only", "start it without --read-only to act");
    }
    let is_same_origin = text(headers, header::ORIGIN)
        .is_none_or(|origin| origin.split_once("://").is_some_and(|(_, origin)| origin == host));
    let (parts, body) = request.into_parts();
    let Ok(body) = to_bytes(body, MAX_FORM).await else {
        let advice = "use `acemq dlq replay` for a body of this size";
        return View::problem(StatusCode::PAYLOAD_TOO_LARGE, "the form exceeds 1 MiB", advice)
            .into_response();
    };
    let is_csrf =
        |(name, it): &(String, String)| name == "csrf" && matches(it.as_bytes(), &access.csrf);
    if !is_same_origin || !pairs(&body).iter().any(is_csrf) {
        return forbidden("the form did not come from this console", "reload the page and retry");
    }
    signed_in(next.run(Request::from_parts(parts, body.into())).await)
}

fn forbidden(text: &str, advice: &str) -> Response {
    View::problem(StatusCode::FORBIDDEN, text, advice).into_response()
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

fn pairs(encoded: &[u8]) -> Vec<(String, String)> {
    serde_urlencoded::from_bytes(encoded).unwrap_or_default()
}
