//! TLS settings.
//!
//! They name the trusted CAs and the client's certificate. `config` reads those files, and turns them into
//! the configuration of rustls.

mod config;
mod development;
mod verifier;

#[cfg(test)]
mod tests;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

pub(crate) use self::{
    config::{VERSION_1, is_version_1},
    development::DevelopmentCertificate,
};
use rustls::pki_types::ServerName;

use crate::error::{Error, ErrorKind, Result};

/// TLS settings for `amqps://`. The default is TLS 1.2 or 1.3, with the broker's certificate
/// verified against the URL's host and the system trust store.
///
/// Pass it to [`Connect::tls`](crate::Connect::tls). Files are read on every connection attempt, so
/// renewed certificates take effect at the next reconnect. It cannot be combined with the TLS
/// parameters of the [URL](crate::connect()).
///
/// The process-wide rustls crypto provider is neither required nor used.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::security::Tls;
///
/// let tls = Tls::required()
///     .authority_file("/etc/orders/ca.pem")
///     .client_certificate_files("/etc/orders/client.pem", "/etc/orders/client.key");
/// let mq = acemq::connect("amqps://orders@rabbit.internal/shop").tls(tls).external_login().lazy()?;
/// mq.close().await
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Tls {
    policy: Policy,
    authorities: Vec<Pem>,
    client: Option<ClientCertificate>,
    server_name: Option<String>,
    only_1_3: bool,
    development: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Policy {
    Disabled,
    InsecureWithoutVerification,
    Required,
}

#[derive(Clone, Debug)]
struct ClientCertificate {
    chain: Pem,
    key: Pem,
}

/// PEM data, in memory or in a file.
#[derive(Clone)]
enum Pem {
    Bytes(Arc<[u8]>),
    File(PathBuf),
}

impl Tls {
    /// Requires TLS with certificate verification. This is the default.
    pub fn required() -> Self {
        Self {
            policy: Policy::Required,
            authorities: Vec::new(),
            client: None,
            server_name: None,
            only_1_3: false,
            development: false,
        }
    }

    /// Uses TLS without certificate verification. A man-in-the-middle can read and modify all
    /// traffic, including credentials. This is logged on every connection. To trust a private CA,
    /// use [`authority_file`](Self::authority_file) instead.
    pub fn insecure_without_verification() -> Self {
        Self { policy: Policy::InsecureWithoutVerification, ..Self::required() }
    }

    /// Explicitly disables TLS. This is implied by `amqp://` and is an error with `amqps://`.
    pub fn disabled() -> Self {
        Self { policy: Policy::Disabled, ..Self::required() }
    }

    /// Trusts the CAs in a PEM file instead of the system trust store. Call it again to add more.
    #[doc(alias = "ca_file")]
    pub fn authority_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.authorities.push(Pem::File(path.into()));
        self
    }

    /// Trusts the CAs in PEM data instead of the system trust store. Call it again to add more.
    #[doc(alias = "ca_pem")]
    pub fn authority_pem(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.authorities.push(Pem::bytes(pem));
        self
    }

    /// Loads the client certificate chain and key for mutual TLS from PEM files. The key must not
    /// be encrypted.
    pub fn client_certificate_files(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        let chain = Pem::File(certificate.into());
        let key = Pem::File(key.into());
        self.client = Some(ClientCertificate { chain, key });
        self
    }

    /// Sets the client certificate chain and key for mutual TLS from PEM data.
    pub fn client_certificate_pem(
        mut self,
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Self {
        let chain = Pem::bytes(certificate);
        let key = Pem::bytes(key);
        self.client = Some(ClientCertificate { chain, key });
        self
    }

    /// Sets the name used for SNI and certificate verification. Default: the URL's host.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Requires TLS 1.3. By default, TLS 1.2 is also accepted.
    pub fn only_tls_1_3(mut self) -> Self {
        self.only_1_3 = true;
        self
    }

    /// Accepts certificates whose subject or issuer organization is
    /// `ACEMQ DEVELOPMENT ONLY - DO NOT TRUST`. Their CA keys are unprotected, so they are
    /// otherwise rejected even when verification is off.
    pub fn allow_development_certificates(mut self) -> Self {
        self.development = true;
        self
    }

    pub(crate) fn is_disabled(&self) -> bool {
        self.policy == Policy::Disabled
    }

    pub(crate) fn verifies_nothing(&self) -> bool {
        self.policy == Policy::InsecureWithoutVerification
    }

    pub(crate) fn has_client_certificate(&self) -> bool {
        self.client.is_some()
    }

    /// Returns the name for SNI and verification. `host` is the URL's host.
    pub(crate) fn name_for<'a>(&'a self, host: &'a str) -> &'a str {
        self.server_name.as_deref().unwrap_or(host)
    }

    /// Whether a server name overrides the URL's host.
    #[cfg(feature = "_management")]
    pub(crate) fn has_server_name(&self) -> bool {
        self.server_name.is_some()
    }

    /// Rejects contradictory settings and an invalid server name.
    ///
    /// # Errors
    /// `Config`.
    pub(crate) fn check(&self) -> Result<()> {
        let has_more = !self.authorities.is_empty()
            || self.client.is_some()
            || self.server_name.is_some()
            || self.only_1_3
            || self.development;
        let why = match self.policy {
            Policy::Disabled if has_more => {
                "TLS is disabled but TLS options are set; remove them or enable TLS"
            }
            Policy::InsecureWithoutVerification if !self.authorities.is_empty() => {
                "verification is disabled but CA certificates are set; leave one of them out"
            }
            _ if self
                .server_name
                .as_deref()
                .is_some_and(|name| ServerName::try_from(name).is_err()) =>
            {
                "the server name is not a valid DNS name or IP address"
            }
            _ => return Ok(()),
        };
        Err(Error::new(ErrorKind::Config, format!("cannot configure TLS: {why}")))
    }
}

impl Default for Tls {
    fn default() -> Self {
        Self::required()
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("policy", &self.policy)
            .field("authorities", &self.authorities)
            .field("client_certificate", &self.client)
            .field("server_name", &self.server_name)
            .field("minimum", if self.only_1_3 { &"1.3" } else { &"1.2" })
            .field("allow_development_certificates", &self.development)
            .finish()
    }
}

impl Pem {
    fn bytes(pem: impl AsRef<[u8]>) -> Self {
        Self::Bytes(pem.as_ref().into())
    }

    fn path(&self) -> Option<&Path> {
        match self {
            Self::Bytes(_) => None,
            Self::File(path) => Some(path),
        }
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path() {
            Some(path) => path.fmt(f),
            None => f.write_str("in memory"),
        }
    }
}
