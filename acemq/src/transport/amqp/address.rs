//! `amqp://` and `amqps://` addresses.

pub(super) mod parts;
#[cfg(feature = "management")]
pub(super) mod place;
pub(super) mod query;
#[cfg(test)]
mod tests;

use std::{fmt, time::Duration};

use lapin::uri::{AMQPAuthority, AMQPScheme, AMQPUri, AMQPUserInfo, SASLMechanism};
use url::{Host, Url};

use self::query::Query;
use crate::{
    error::{Error, ErrorKind, Result},
    security::{Credentials, Tls},
};

/// Where a broker is and who we are there. Shown without the password.
#[derive(Clone)]
pub(super) struct Address {
    pub(super) uri: AMQPUri,
    /// What the address itself says about TLS.
    pub(super) tls: Option<Tls>,
    /// How long reaching the host may take at most.
    pub(super) connection_timeout: Option<Duration>,
}

impl Address {
    /// Parses `amqp[s]://[user[:password]@]host[:port][/vhost][?name=value&…]`.
    ///
    /// User, password and virtual host may be percent-encoded. Without a user it is `guest` with
    /// `guest`, an empty one is refused; without a virtual host `/`, without a port 5672 or, for `amqps`, 5671. An IPv6
    /// address stands in brackets. For the parameters see [`query`].
    ///
    /// # Errors
    /// `Config`. The text never holds the address as it was given, since that holds the password.
    pub(super) fn parse(address: &str) -> Result<Self> {
        let url = Url::parse(address).map_err(|error| invalid(&error.to_string()))?;
        let scheme = match url.scheme() {
            "amqp" => AMQPScheme::AMQP,
            "amqps" => AMQPScheme::AMQPS,
            other => {
                return Err(invalid(&format!("its scheme is {other:?}, not amqp or amqps")));
            }
        };
        let host = match url.host() {
            Some(Host::Domain(name)) => decode("host", name)?,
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
        // What ends with it is the rest of a password, which is not to be taken for anything else.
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
            name => decode("user", name)?,
        };
        let password = match url.password() {
            Some(password) => decode("password", password)?,
            None if url.username().is_empty() => "guest".to_owned(),
            None => String::new(),
        };
        if [&username, &password].iter().any(|text| text.contains('\0')) {
            return Err(invalid("its user or password contains a NUL"));
        }
        let Query { amqp, tls, connection_timeout } = Query::of(&url, &scheme)?;
        Ok(Self {
            tls,
            connection_timeout,
            uri: AMQPUri {
                authority: AMQPAuthority {
                    userinfo: AMQPUserInfo { username, password },
                    host,
                    port: url.port().unwrap_or_else(|| scheme.default_port()),
                },
                scheme,
                vhost: parts::virtual_host(&path).map_err(|why| invalid(&why))?,
                query: amqp,
            },
        })
    }

    /// Whom the broker sees in us; `None` where that is for a certificate to say.
    pub(super) fn user(&self) -> Option<&str> {
        (!self.is_external()).then_some(&*self.uri.authority.userinfo.username)
    }

    pub(super) fn host(&self) -> &str {
        &self.uri.authority.host
    }

    pub(super) fn port(&self) -> u16 {
        self.uri.authority.port
    }

    pub(super) fn wants_tls(&self) -> bool {
        self.uri.scheme == AMQPScheme::AMQPS
    }

    /// Whether the client certificate is the login.
    pub(super) fn is_external(&self) -> bool {
        self.uri.query.auth_mechanism == Some(SASLMechanism::External)
    }

    /// Has the client certificate be the login.
    pub(super) fn log_in_externally(&mut self) {
        self.uri.query.auth_mechanism = Some(SASLMechanism::External);
    }

    /// The same place, with another login.
    pub(super) fn with_login(&self, credentials: &Credentials) -> Self {
        let mut address = self.clone();
        let userinfo = &mut address.uri.authority.userinfo;
        credentials.password().clone_into(&mut userinfo.password);
        if let Some(user) = credentials.user() {
            user.clone_into(&mut userinfo.username);
        }
        address
    }
}

/// What parsing an address as a URL does away with: whether it has a login, if an empty one, and its path
/// as it is, in which `.` and `..` are the names of virtual hosts.
fn written(address: &str) -> (bool, String) {
    // What is no part of any URL, and is passed over by whoever parses one.
    let is_passed_over = |char: char| char <= ' ';
    let address = address.trim_matches(is_passed_over).replace(['\t', '\n', '\r'], "");
    let rest = address.split_once("://").map_or("", |(_, rest)| rest);
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    (authority.contains('@'), path.to_owned())
}

fn decode(what: &str, text: &str) -> Result<String> {
    parts::decode(what, text).map_err(|why| invalid(&why))
}

fn invalid(why: &str) -> Error {
    Error::new(
        ErrorKind::Config,
        format!(
            "parse the broker URL: {why}; expected amqp://user:password@host:5672/vhost with special characters percent-encoded"
        ),
    )
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AMQPAuthority { userinfo, host, port } = &self.uri.authority;
        let (open, close) = if host.contains(':') { ("[", "]") } else { ("", "") };
        let vhost = if self.uri.vhost == "/" { "" } else { &self.uri.vhost };
        write!(f, "{}://", self.uri.scheme)?;
        if !self.is_external() {
            write!(f, "{}@", userinfo.username)?;
        }
        write!(f, "{open}{host}{close}:{port}/{vhost}")
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
