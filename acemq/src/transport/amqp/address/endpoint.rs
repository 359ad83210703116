//! The parts of a broker URL that the management client reuses.

use super::{Address, parts::invalid};
use crate::{
    error::Result,
    security::{Credentials, Tls},
};

/// A broker's host, virtual host and credentials.
pub(crate) struct Endpoint {
    pub(crate) host: String,
    pub(crate) vhost: String,
    pub(crate) login: Credentials,
    pub(crate) is_encrypted: bool,
    /// TLS settings from the query string.
    pub(crate) tls: Option<Tls>,
}

impl Endpoint {
    /// # Errors
    /// `Config` if the URL is invalid or authenticates by certificate.
    pub(crate) fn of(address: &str) -> Result<Self> {
        let address = Address::parse(address)?;
        let Some(user) = address.user() else {
            return Err(invalid("it authenticates by certificate, but a password is required"));
        };
        Ok(Self {
            login: Credentials::new(user, &*address.password),
            host: address.host,
            is_encrypted: address.wants_tls,
            vhost: address.vhost,
            tls: address.tls,
        })
    }
}
