//! Parsing management API URLs.

use std::fmt;

use url::Url;

use crate::{
    error::{Error, ErrorKind, Result},
    security::{Credentials, Tls},
    transport::{Endpoint, decode, virtual_host},
};

/// The API's URL, credentials and virtual host. Displayed without the password.
pub(super) struct Target {
    /// Scheme, host, port and path prefix.
    pub(super) base: Url,
    pub(super) vhost: String,
    pub(super) login: Credentials,
    /// The TLS options from a broker URL.
    pub(super) tls: Option<Tls>,
    shown: String,
}

impl Target {
    /// Parses `http[s]://[user[:password]@]host[:port][/vhost][?path_prefix=/prefix]`.
    ///
    /// # Errors
    /// `Config`, without quoting the URL, which holds the password.
    pub(super) fn parse(url: &str) -> Result<Self> {
        let url = Url::parse(url).map_err(|error| invalid(&error.to_string()))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(invalid(&format!("its scheme is {:?}, not http or https", url.scheme())));
        }
        let prefix = url.query().map_or(Some(""), |query| query.strip_prefix("path_prefix="));
        let prefix =
            prefix.filter(|prefix| !prefix.contains(['&', '@']) && url.fragment().is_none());
        let prefix = prefix.ok_or_else(|| {
            invalid("it has a fragment, or a query other than path_prefix; write ? # as %3f %23")
        })?;
        // The path would then hold the rest of a password, which must not be displayed as a virtual
        // host.
        if url.path().contains('@') {
            return Err(invalid(
                "it has an @ after the host; write / ? # @ in a password as %2f %3f %23 %40",
            ));
        }
        let decode = |what: &str, text: &str| decode(what, text).map_err(|why| invalid(&why));
        let user = match url.username() {
            "" => "guest".to_owned(),
            name => decode("user", name)?,
        };
        let password = match url.password() {
            Some(password) => decode("password", password)?,
            None if url.username().is_empty() => "guest".to_owned(),
            None => String::new(),
        };
        let vhost = virtual_host(url.path()).map_err(|why| invalid(&why))?;
        let prefix = decode("path prefix", prefix)?;
        Self::new(base(url, &prefix)?, vhost, Credentials::new(user, password), None)
    }

    /// The default management port on the host of a broker URL.
    ///
    /// # Errors
    /// `Config`, as for a broker URL.
    pub(super) fn beside(address: &str) -> Result<Self> {
        let Endpoint { host, vhost, login, is_encrypted, tls } = Endpoint::of(address)?;
        let (scheme, port) = if is_encrypted { ("https", 15671) } else { ("http", 15672) };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let base = Url::parse(&format!("{scheme}://{host}:{port}"));
        Self::new(base.map_err(|error| invalid(&error.to_string()))?, vhost, login, tls)
    }

    /// Replaces the credentials.
    pub(super) fn with_login(self, login: &Credentials) -> Result<Self> {
        let user = login.user().or_else(|| self.login.user()).unwrap_or_default();
        Self::new(self.base, self.vhost, Credentials::new(user, login.password()), self.tls)
    }

    fn new(base: Url, vhost: String, login: Credentials, tls: Option<Tls>) -> Result<Self> {
        let user = login.user().unwrap_or_default();
        // The Authorization header separates the user and password with a colon.
        if user.contains(':') {
            return Err(invalid(
                "the user contains a colon, which HTTP basic authentication forbids",
            ));
        }
        let host = base.host_str().unwrap_or_default();
        let port = base.port_or_known_default().unwrap_or_default();
        let path = if vhost == "/" { "" } else { &vhost };
        let query = match base.path() {
            "/" => String::new(),
            prefix => format!("?path_prefix={prefix}"),
        };
        let shown = format!("{}://{user}@{host}:{port}/{path}{query}", base.scheme());
        Ok(Self { base, vhost, login, tls, shown })
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.base.scheme() == "https"
    }
}

/// The URL without credentials and query, with `prefix` as its path.
fn base(mut url: Url, prefix: &str) -> Result<Url> {
    let removed = url.set_password(None).and_then(|()| url.set_username(""));
    removed.map_err(|()| invalid("it has no host"))?;
    url.set_query(None);
    url.set_path(prefix.trim_matches('/'));
    Ok(url)
}

fn invalid(why: &str) -> Error {
    Error::new(
        ErrorKind::Config,
        format!(
            "cannot parse the management URL: {why}; expected \
             http://user:password@host:15672/vhost, with special characters percent-encoded"
        ),
    )
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn management_url_parses_like_broker_url() {
        for (address, shown, vhost, password) in [
            ("http://rabbit:15672", "http://guest@rabbit:15672/", "/", "guest"),
            ("http://ada@rabbit", "http://ada@rabbit:80/", "/", ""),
            (
                "https://a%40da:p%231%2Fx@rabbit/%2fshop",
                "https://a@da@rabbit:443//shop",
                "/shop",
                "p#1/x",
            ),
            (
                "http://mq/a?path_prefix=/b/c/",
                "http://guest@mq:80/a?path_prefix=/b/c",
                "a",
                "guest",
            ),
            ("http://mq?path_prefix=%2Fb", "http://guest@mq:80/?path_prefix=/b", "/", "guest"),
            ("http://ada:x@[::1]:15672/shop/", "", "", ""),
            ("http://ada:x@[::1]:15672/shop", "http://ada@[::1]:15672/shop", "shop", "x"),
        ] {
            match Target::parse(address) {
                Ok(target) => {
                    assert_eq!(target.to_string(), shown);
                    assert_eq!((&*target.vhost, target.login.password()), (vhost, password));
                    assert_eq!(target.base.username(), "");
                    assert_eq!(target.base.password(), None);
                }
                Err(error) => assert!(shown.is_empty(), "{address}: {error}"),
            }
        }
    }

    #[test]
    fn management_url_is_derived_from_broker_url() {
        for (address, shown) in [
            ("amqp://ada:s3cret@rabbit/shop", "http://ada@rabbit:15672/shop"),
            ("amqps://ada:s3cret@rabbit:1234", "https://ada@rabbit:15671/"),
            ("amqp://[::1]", "http://guest@[::1]:15672/"),
        ] {
            let target = Target::beside(address).unwrap();
            assert_eq!(format!("{target} {target:?}"), format!("{shown} {shown}"));
        }
        let by_certificate = "amqps://rabbit?auth_mechanism=external";
        assert_eq!(Target::beside(by_certificate).unwrap_err().kind(), ErrorKind::Config);
    }

    #[test]
    fn invalid_management_url_error_hides_password() {
        for address in [
            "amqp://ada:s3cret@rabbit",
            "http://ada:s3cret#1@rabbit",
            "http://ada:s3cret/1@rabbit",
            "http://ada:s3cret?x@rabbit",
            "http://ada:s3cret%zz@rabbit",
            "http://ada:s3cret@rabbit:port",
            "http://ada:s3cret@rabbit/a/b",
            "http://a%3ada:s3cret@rabbit",
            "s3cret",
        ] {
            let error = Target::parse(address).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Config);
            assert!(!format!("{error} {error:?}").contains("s3cret"), "{error:?}");
        }
    }
}
