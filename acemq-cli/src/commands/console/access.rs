//! Who may use the console: the Host, token, CSRF and read-only checks.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::{
    body::to_bytes,
    extract::{Request, State},
    http::{HeaderMap, HeaderName, Method, StatusCode, header, uri::Authority},
    middleware::Next,
    response::{IntoResponse as _, Redirect, Response},
};

use super::{
    app::{App, random_id},
    pages::{self, View},
};
use crate::failure::Result;

/// Room for the largest editable body, percent-encoded.
const MAX_FORM: usize = 1024 * 1024;

/// The only POST requests in read-only mode are under this path: start or stop reading a queue.
const READING: &str = "/snapshots/";

pub(super) struct Access {
    address: SocketAddr,
    hosts: Vec<String>,
    token: String,
    pub(super) csrf: String,
}

impl Access {
    pub(super) fn new(address: SocketAddr, hosts: &[String]) -> Result<Self> {
        Ok(Self { address, hosts: hosts.to_vec(), token: random_id()?, csrf: random_id()? })
    }

    /// The URL that signs a browser in.
    pub(super) fn url(&self) -> String {
        let mut address = self.address;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        format!("http://{address}/?token={}", self.token)
    }

    /// Rejects names that DNS rebinding could point here. Any port is accepted, for SSH tunnels.
    fn accepts_host(&self, host: &str) -> bool {
        let Ok(authority) = host.parse::<Authority>() else { return false };
        let (name, own) = (authority.host(), self.address.ip());
        let is_own = match name.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => ip.is_loopback() || ip == own || own.is_unspecified(),
            Err(_) => name.eq_ignore_ascii_case("localhost"),
        };
        is_own || self.hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(name))
    }

    /// Includes the port, so that two consoles on one host keep separate sessions.
    fn cookie(&self) -> String {
        format!("acemq_console_{}={}", self.address.port(), self.token)
    }

    fn has_session(&self, headers: &HeaderMap) -> bool {
        let expected = self.cookie();
        let lines = headers.get_all(header::COOKIE).into_iter();
        let mut cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        cookies.any(|cookie| matches(cookie.trim_ascii(), &expected))
    }
}

/// Runs every check before a page's handler.
pub(super) async fn guard(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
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
        let target = pages::link(&format!("/{}", path.trim_start_matches(['/', '\\'])), &query);
        // Lax, so that a deep link works from a chat or a ticket. No GET request changes anything.
        let cookie = format!("{}; Path=/; HttpOnly; SameSite=Lax", access.cookie());
        return ([(header::SET_COOKIE, cookie)], Redirect::to(&target)).into_response();
    }
    if !access.has_session(headers) {
        return pages::sign_in(&query, token.is_some(), is_read).into_response();
    }
    if is_read {
        return pages::signed_in(next.run(request).await);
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
    pages::signed_in(next.run(Request::from_parts(parts, body.into())).await)
}

fn forbidden(text: &str, advice: &str) -> Response {
    View::problem(StatusCode::FORBIDDEN, text, advice).into_response()
}

fn matches(given: &[u8], secret: &str) -> bool {
    verify_slices_are_equal(given, secret.as_bytes()).is_ok()
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

fn pairs(encoded: &[u8]) -> Vec<(String, String)> {
    serde_urlencoded::from_bytes(encoded).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::Access;

    #[test]
    fn only_local_and_allowed_hosts_are_accepted() {
        let access = Access::new(([127, 0, 0, 1], 8672).into(), &["Ops.example".into()]).unwrap();
        for host in ["127.0.0.1:8672", "LOCALHOST:9000", "[::1]:8672", "ops.example"] {
            assert!(access.accepts_host(host), "{host}");
        }
        for host in ["", "other.example", "localhost.example", "127.0.0.1.example", "192.0.2.1"] {
            assert!(!access.accepts_host(host), "{host}");
        }
        let everywhere = Access::new(([0, 0, 0, 0], 8672).into(), &[]).unwrap();
        assert!(everywhere.accepts_host("192.0.2.1:8672"));
        assert!(!everywhere.accepts_host("other.example:8672"));
    }
}
