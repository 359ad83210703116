//! Where a broker is and who we are there, for those who reach something else of it.

use super::{Address, invalid};
use crate::{
    error::Result,
    security::{Credentials, Tls},
};

/// What an address says beside AMQP.
pub(crate) struct Place {
    pub(crate) host: String,
    pub(crate) vhost: String,
    pub(crate) login: Credentials,
    /// Whether the broker is reached by TLS there.
    pub(crate) is_encrypted: bool,
    /// What the address itself says about TLS.
    pub(crate) tls: Option<Tls>,
}

impl Place {
    /// # Errors
    /// `Config`, as an address; without its password, or with a login by certificate.
    pub(crate) fn of(address: &str) -> Result<Self> {
        let address = Address::parse(address)?;
        let Some(user) = address.user() else {
            return Err(invalid("it authenticates by certificate, but a password is required"));
        };
        let password = &address.uri.authority.userinfo.password;
        Ok(Self {
            login: Credentials::new(user, &**password),
            host: address.host().to_owned(),
            is_encrypted: address.wants_tls(),
            vhost: address.uri.vhost,
            tls: address.tls,
        })
    }
}
