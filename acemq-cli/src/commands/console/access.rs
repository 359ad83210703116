//! The console's allowed hosts, access token and CSRF token.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::http::{HeaderMap, header, uri::Authority};

use super::shared::random_id;
use crate::failure::Result;

pub(super) struct Access {
    address: SocketAddr,
    hosts: Vec<String>,
    pub(super) token: String,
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
    pub(super) fn accepts_host(&self, host: &str) -> bool {
        let Ok(authority) = host.parse::<Authority>() else { return false };
        let (name, own) = (authority.host(), self.address.ip());
        let is_own = match name.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => ip.is_loopback() || ip == own || own.is_unspecified(),
            Err(_) => name.eq_ignore_ascii_case("localhost"),
        };
        is_own || self.hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(name))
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

pub(super) fn matches(given: &[u8], secret: &str) -> bool {
    verify_slices_are_equal(given, secret.as_bytes()).is_ok()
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
