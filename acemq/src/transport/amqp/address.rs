//! `amqp://` and `amqps://` addresses.

#[cfg(feature = "_management")]
pub(super) mod endpoint;
pub(super) mod parts;
pub(super) mod query;
#[cfg(test)]
mod tests;

use std::{fmt, time::Duration};

use url::{Host, Url};

use self::{
    parts::{decode_part, invalid},
    query::UrlQuery,
};
use super::frame::control::Tuning;
use crate::{
    error::Result,
    security::{Credentials, Tls},
};

/// A parsed broker URL. `Display` and `Debug` omit the password.
#[derive(Clone)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) vhost: String,
    pub(super) username: String,
    /// Whether the URL has the user, which is otherwise the default.
    pub(super) names_user: bool,
    pub(super) password: String,
    /// Whether the client certificate authenticates the connection.
    pub(super) is_external: bool,
    pub(super) tuning: Tuning,
    pub(super) wants_tls: bool,
    /// TLS settings from the query string.
    pub(super) tls: Option<Tls>,
    /// The timeout for DNS and the TCP connect.
    pub(super) connection_timeout: Option<Duration>,
}

impl Address {
    /// Parses `amqp[s]://[user[:password]@]host[:port][/vhost][?name=value&…]`.
    ///
    /// Parts may be percent-encoded. The defaults are `guest:guest`, port 5672 (5671 with TLS) and
    /// virtual host `/`. See [`query`] for the parameters.
    ///
    /// # Errors
    /// `Config`. The message never quotes the URL, which contains the password.
    pub(super) fn parse(address: &str) -> Result<Self> {
        let url = Url::parse(address).map_err(|error| invalid(&error.to_string()))?;
        let wants_tls = match url.scheme() {
            "amqp" => false,
            "amqps" => true,
            other => {
                return Err(invalid(&format!("its scheme is {other:?}, not amqp or amqps")));
            }
        };
        let host = match url.host() {
            Some(Host::Domain(name)) => decode_part("host", name)?,
            Some(Host::Ipv4(ip)) => ip.to_string(),
            Some(Host::Ipv6(ip)) => ip.to_string(),
            None => return Err(invalid("it has no host")),
        };
        if host.is_empty() {
            return Err(invalid("it has no host"));
        }
        if url.fragment().is_some() {
            return Err(invalid("it has a fragment; write # as %23"));
        }
        // The text before such an @ is part of a password and must not appear in errors.
        if url.path().contains('@') || url.query().is_some_and(|query| query.contains('@')) {
            return Err(invalid(
                "it has an @ after the host; write / ? # @ in a password as %2f %3f %23 %40",
            ));
        }
        let (login, path) = written(address);
        let username = match url.username() {
            "" if login => {
                return Err(invalid("its user is empty; remove the @ to connect as guest"));
            }
            "" => "guest".to_owned(),
            name => decode_part("user", name)?,
        };
        let password = match url.password() {
            Some(password) => decode_part("password", password)?,
            None if url.username().is_empty() => "guest".to_owned(),
            None => String::new(),
        };
        if [&username, &password].iter().any(|text| text.contains('\0')) {
            return Err(invalid("its user or password contains a NUL"));
        }
        let UrlQuery { tuning, is_external, tls, connection_timeout } =
            UrlQuery::of(&url, wants_tls)?;
        let port = url.port().unwrap_or(if wants_tls { 5671 } else { 5672 });
        let vhost = parts::virtual_host(&path).map_err(|why| invalid(&why))?;
        Ok(Self {
            host,
            port,
            vhost,
            username,
            names_user: login,
            password,
            is_external,
            tuning,
            wants_tls,
            tls,
            connection_timeout,
        })
    }

    /// The SASL mechanism, and its response with the password.
    pub(super) fn sasl(&self) -> (&'static str, String) {
        match self.user() {
            Some(user) => ("PLAIN", format!("\0{user}\0{}", self.password)),
            None => ("EXTERNAL", String::new()),
        }
    }

    /// `None` with certificate authentication.
    pub(super) fn user(&self) -> Option<&str> {
        (!self.is_external).then_some(&*self.username)
    }

    /// Returns a copy with other credentials.
    pub(super) fn with_login(&self, credentials: &Credentials) -> Self {
        let mut address = self.clone();
        credentials.password().clone_into(&mut address.password);
        if let Some(user) = credentials.user() {
            user.clone_into(&mut address.username);
        }
        address
    }
}

/// Recovers what URL normalization loses: whether there is a (possibly empty) user part, and the
/// raw path, in which `.` and `..` are virtual host names.
fn written(address: &str) -> (bool, String) {
    // URL parsers ignore these characters.
    let is_passed_over = |char: char| char <= ' ';
    let address = address.trim_matches(is_passed_over).replace(['\t', '\n', '\r'], "");
    let rest = address.split_once("://").map_or("", |(_, rest)| rest);
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    (authority.contains('@'), path.to_owned())
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { username, host, port, .. } = self;
        let (open, close) = if host.contains(':') { ("[", "]") } else { ("", "") };
        let vhost = if self.vhost == "/" { "" } else { &self.vhost };
        f.write_str(if self.wants_tls { "amqps://" } else { "amqp://" })?;
        if !self.is_external {
            write!(f, "{username}@")?;
        }
        write!(f, "{open}{host}{close}:{port}/{vhost}")
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
