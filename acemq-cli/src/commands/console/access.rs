//! The console's allowed hosts, access token and CSRF token.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
};

use aws_lc_rs::{constant_time::verify_slices_are_equal, hmac};
use axum::http::{HeaderMap, header, uri::Authority};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};

use super::shared::random_id;
use crate::{
    failure::{Failure, Result},
    secret::Secret,
};

/// Sign-in attempts are not limited, so a token must be too long to guess.
const MIN_TOKEN_LENGTH: usize = 16;

pub(super) struct Access {
    address: SocketAddr,
    hosts: Vec<Authority>,
    pub(super) token: String,
    /// A token from a file outlives the process, so it is never printed.
    pub(super) is_token_generated: bool,
    /// Derived from the token, so that an open form stays valid for as long as its session.
    pub(super) csrf: String,
}

impl Access {
    pub(super) fn new(
        address: SocketAddr,
        hosts: &[Authority],
        token: Option<String>,
    ) -> Result<Self> {
        let is_token_generated = token.is_none();
        let token = token.map_or_else(random_id, Ok)?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, token.as_bytes());
        let csrf = BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&key, b"csrf"));
        Ok(Self { address, hosts: hosts.to_vec(), token, is_token_generated, csrf })
    }

    /// The URL to open. With a generated token, it signs a browser in.
    pub(super) fn url(&self, prefix: &str) -> String {
        let mut address = self.address;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        match self.is_token_generated {
            true => format!("http://{address}{prefix}/?token={}", self.token),
            false => format!("http://{address}{prefix}/"),
        }
    }

    /// Rejects names that DNS rebinding could point here. Any port is accepted, for SSH tunnels.
    pub(super) fn accepts_host(&self, host: &Authority) -> bool {
        let name = host.host();
        let own = self.address.ip();
        let is_own = match name.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => ip.is_loopback() || ip == own || own.is_unspecified(),
            Err(_) => name.eq_ignore_ascii_case("localhost"),
        };
        is_own || self.hosts.iter().any(|allowed| covers(allowed, name, host.port_u16()))
    }

    /// Whether a form came from the console's own pages. A proxy may have dropped the port from
    /// `host`, or replaced it with the console's address.
    pub(super) fn accepts_origin(&self, origin: &str, host: &Authority) -> bool {
        let Some((scheme, origin)) = origin.split_once("://") else { return false };
        let Ok(origin) = origin.parse::<Authority>() else { return false };
        let usual_port = if scheme == "https" { 443 } else { 80 };
        let name = origin.host();
        let port = Some(origin.port_u16().unwrap_or(usual_port));
        if name.eq_ignore_ascii_case(host.host()) && covers(host, name, port) {
            return true;
        }
        let mut allowed = self.hosts.iter().filter(|allowed| covers(allowed, name, port));
        // Another port of the requested host is another site, unless it was named.
        allowed.any(|allowed| allowed.port().is_some() || !name.eq_ignore_ascii_case(host.host()))
    }

    /// Includes the port, so that two consoles on one host keep separate sessions.
    pub(super) fn cookie(&self) -> String {
        format!("acemq_console_{}={}", self.address.port(), self.token)
    }

    pub(super) fn has_session(&self, headers: &HeaderMap) -> bool {
        let expected = self.cookie();
        let lines = headers.get_all(header::COOKIE).into_iter();
        let mut cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        cookies.any(|cookie| matches(cookie.trim_ascii(), &expected))
    }
}

/// Compares the names, and the ports if both are known.
fn covers(authority: &Authority, name: &str, port: Option<u16>) -> bool {
    authority.host().eq_ignore_ascii_case(name)
        && authority.port_u16().zip(port).is_none_or(|(one, other)| one == other)
}

/// Reads a token that can be the value of a cookie.
pub(super) fn read_token(file: &Path) -> Result<String> {
    let token = Secret::read(file)?.expose().trim().to_owned();
    let is_allowed = |c: char| c.is_ascii_graphic() && !"\",;\\".contains(c);
    if token.len() >= MIN_TOKEN_LENGTH && token.chars().all(is_allowed) {
        return Ok(token);
    }
    let text = format!(
        "invalid token in {}: expected at least {MIN_TOKEN_LENGTH} ASCII characters, without \
         spaces, quotes, commas, semicolons or backslashes",
        file.display()
    );
    Err(Failure::usage(text).help("create one with `openssl rand -hex 16`"))
}

pub(super) fn matches(given: &[u8], secret: &str) -> bool {
    verify_slices_are_equal(given, secret.as_bytes()).is_ok()
}

#[cfg(test)]
mod tests {
    use axum::http::uri::Authority;

    use super::Access;

    fn access(ip: [u8; 4]) -> Access {
        let hosts = ["Ops.example", "tools.example:8443"].map(Authority::from_static);
        Access::new((ip, 8672).into(), &hosts, None).unwrap()
    }

    #[test]
    fn only_local_and_allowed_hosts_are_accepted() {
        let accepts = |ip, host| access(ip).accepts_host(&Authority::from_static(host));
        for host in ["127.0.0.1:8672", "LOCALHOST:9000", "[::1]:8672", "ops.example"] {
            assert!(accepts([127, 0, 0, 1], host), "{host}");
        }
        for host in ["other.example", "localhost.example", "127.0.0.1.example", "192.0.2.1"] {
            assert!(!accepts([127, 0, 0, 1], host), "{host}");
        }
        let ports = ["tools.example:8443", "tools.example", "tools.example:9000"];
        assert_eq!(ports.map(|host| accepts([127, 0, 0, 1], host)), [true, true, false]);
        assert!(accepts([0, 0, 0, 0], "192.0.2.1:8672"));
        assert!(!accepts([0, 0, 0, 0], "other.example:8672"));
    }

    #[test]
    fn origin_is_accepted_with_the_host_headers_of_proxies() {
        for (origin, host, is_accepted) in [
            ("https://ops.example:8443", "ops.example", true),
            ("https://ops.example", "ops.example:443", true),
            ("https://ops.example", "127.0.0.1:8672", true),
            ("https://tools.example:8443", "127.0.0.1:8672", true),
            ("https://tools.example:9000", "127.0.0.1:8672", false),
            ("https://ops.example:9000", "ops.example:8443", false),
            ("http://127.0.0.1:9000", "127.0.0.1:8672", false),
            ("https://other.example", "ops.example", false),
            ("null", "ops.example", false),
        ] {
            let accepts = access([127, 0, 0, 1]).accepts_origin(origin, &host.parse().unwrap());
            assert_eq!(accepts, is_accepted, "{origin} to {host}");
        }
    }
}
