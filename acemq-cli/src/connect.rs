//! Connecting to the broker: its URL, credentials and TLS options.

use std::{path::PathBuf, sync::Once, time::Duration};

use acemq::{
    Client, Connect, ErrorKind,
    security::{Credentials, CredentialsProvider, Tls},
};
use bytesize::ByteSize;
use clap::Args;

use crate::{
    context::Context,
    exit::Exit,
    failure::{Failure, Result},
    rotation::{Rotating, credentials_in},
    secret::Secret,
};

const URL: &str = "ACEMQ_URL";
const PASSWORD: &str = "ACEMQ_PASSWORD";

// Flags override the environment, which overrides the config file. This is not a doc comment,
// because clap would use it as each command's help.
#[derive(Args, Debug)]
#[command(next_help_heading = "Broker")]
pub(crate) struct BrokerArguments {
    /// Broker URL: amqp://user:password@host:port/vhost, or amqps://… [env: ACEMQ_URL]. Other local
    /// users can see arguments, so keep passwords in ACEMQ_URL or a file
    #[arg(long, value_name = "URL")]
    url: Option<Secret>,
    /// Read the URL from this file
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    url_file: Option<PathBuf>,
    /// Override the URL's user; the password comes from --password-file or ACEMQ_PASSWORD, which
    /// without --user serves a URL that has no password
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Read the password from this file
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// CA certificates (PEM) to trust instead of the system's
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Client certificate (PEM)
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Client private key (PEM)
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Name to verify in the broker certificate [default: the host]
    #[arg(long, value_name = "NAME")]
    server_name: Option<String>,
    /// Authenticate with the client certificate (SASL EXTERNAL)
    #[arg(long)]
    pub(crate) external_login: bool,
    /// Accept development certificates
    #[arg(long)]
    allow_development_certificates: bool,
    /// Use TLS without verifying the broker certificate
    #[arg(long, conflicts_with_all = ["ca", "server_name"])]
    insecure: bool,
    /// Timeout for each connection step
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = crate::duration::parse)]
    connect_timeout: Duration,
    /// The broker's max_message_size, such as 524288, 512KiB or 64MiB [default: 16MiB; 128MiB
    /// before RabbitMQ 4] [env: ACEMQ_MAX_MESSAGE_SIZE]
    #[arg(long, value_name = "SIZE", env = "ACEMQ_MAX_MESSAGE_SIZE", hide_env = true, value_parser = size)]
    max_message_size: Option<usize>,
}

impl BrokerArguments {
    /// Whether a flag sets the URL.
    pub(crate) fn is_given(&self) -> bool {
        self.url.is_some() || self.url_file.is_some()
    }

    pub(crate) async fn connect(&self, context: &Context) -> Result<Client> {
        self.settings(context)?.await.map_err(unreachable)
    }

    /// The connection builder, for commands that set more options.
    pub(crate) fn settings(&self, context: &Context) -> Result<Connect> {
        // A command that outlasts an unreachable broker needs the settings again.
        static WARNING: Once = Once::new();
        if self.url.as_ref().is_some_and(Secret::holds_password) {
            WARNING.call_once(|| {
                context.output.warn(format!(
                    "others on this machine can read the password in --url; keep it in {URL} or \
                     --url-file"
                ));
            });
        }
        let source = self.url(context)?;
        let url = source.latest();
        if url.expose().trim_start().to_ascii_lowercase().starts_with("memory:") {
            return Err(Failure::usage(
                "connect: a memory:// broker exists only inside one process",
            )
            .help("use a RabbitMQ URL, such as amqp://localhost"));
        }
        let mut connect = acemq::connect(url.expose())
            .client_name("acemq-cli")
            .connect_timeout(self.connect_timeout);
        if let Some(credentials) = self.provider(source, context)? {
            connect = connect.credentials(credentials);
        }
        if let Some(bytes) = self.max_message_size {
            connect = connect.largest_body(bytes);
        }
        if self.external_login {
            connect = connect.external_login();
        }
        Ok(match self.tls(context)? {
            Some(tls) => connect.tls(tls),
            None => connect,
        })
    }

    /// Reads the password file or the URL file again for each connection attempt.
    fn provider(&self, url: Rotating, context: &Context) -> Result<Option<CredentialsProvider>> {
        if let Some((user, password)) = self.login(&url.latest())? {
            // Not an error, because an authentication backend may accept it.
            if password.latest().expose().is_empty() {
                context.output.warn("--password-file is empty; write the password into that file");
            }
            return Ok(Some(CredentialsProvider::function(move || {
                let user = user.clone();
                let password = password.clone();
                async move { Ok(Credentials::new(user, password.reread().await.expose())) }
            })));
        }
        let is_external =
            self.external_login || url.latest().expose().to_lowercase().contains("=external");
        let first = credentials_in(&url.latest()).filter(|_| url.can_change() && !is_external);
        Ok(first.map(|first| {
            CredentialsProvider::function(move || {
                let url = url.clone();
                let first = first.clone();
                async move { Ok(credentials_in(&url.reread().await).unwrap_or(first)) }
            })
        }))
    }

    /// The credentials that override those in the URL.
    pub(crate) fn credentials(&self, context: &Context) -> Result<Option<Credentials>> {
        let login = self.login(&self.address(context)?)?;
        Ok(login.map(|(user, password)| Credentials::new(user, password.latest().expose())))
    }

    fn login(&self, url: &Secret) -> Result<Option<(String, Rotating)>> {
        let user = match &self.user {
            Some(user) => user.clone(),
            None if Secret::environment(PASSWORD).is_none() => return Ok(None),
            // The variable may be meant for another broker.
            None if url.login_password().is_some_and(|own| !own.is_empty()) => return Ok(None),
            None => user_in(url)?,
        };
        let password = match &self.password_file {
            Some(file) => Rotating::password_file(file)?,
            None => Secret::environment(PASSWORD).map(Rotating::from).ok_or_else(|| {
                Failure::usage(format!("authenticate as {user}: no password given"))
                    .help(format!("set {PASSWORD}, or pass --password-file"))
            })?,
        };
        Ok(Some((user, password)))
    }

    pub(crate) fn address(&self, context: &Context) -> Result<Secret> {
        Ok(self.url(context)?.latest())
    }

    fn url(&self, context: &Context) -> Result<Rotating> {
        if let Some(url) = &self.url {
            return Ok(url.clone().into());
        }
        if let Some(file) = &self.url_file {
            return Rotating::url_file(file);
        }
        if let Some(url) = Secret::environment(URL) {
            return Ok(url.into());
        }
        let config = &context.config;
        match (&config.url, &config.url_file) {
            (Some(url), _) => Ok(url.clone().into()),
            (None, Some(file)) => Rotating::url_file(file),
            (None, None) => Err(Failure::usage("connect: no broker URL given")
                .help(format!("set {URL}=amqp://user:password@host, or pass --url or --url-file"))),
        }
    }

    pub(crate) fn tls(&self, context: &Context) -> Result<Option<Tls>> {
        let config = &context.config.tls;
        let ca = self.ca.as_ref().or(config.ca.as_ref());
        let cert = self.cert.as_ref().or(config.cert.as_ref());
        let key = self.key.as_ref().or(config.key.as_ref());
        let server_name = self.server_name.as_ref().or(config.server_name.as_ref());
        let none = ca.is_none() && cert.is_none() && key.is_none() && server_name.is_none();
        if none && !self.insecure && !self.allow_development_certificates {
            return Ok(None);
        }
        let mut tls =
            if self.insecure { Tls::insecure_without_verification() } else { Tls::required() };
        if let (Some(ca), false) = (ca, self.insecure) {
            tls = tls.authority_file(ca);
        }
        if let (Some(name), false) = (server_name, self.insecure) {
            tls = tls.server_name(name);
        }
        match (cert, key) {
            (Some(cert), Some(key)) => tls = tls.client_certificate_files(cert, key),
            (None, None) => {}
            (Some(_), None) => return Err(Failure::usage("--cert needs --key FILE")),
            (None, Some(_)) => return Err(Failure::usage("--key needs --cert FILE")),
        }
        if self.allow_development_certificates {
            tls = tls.allow_development_certificates();
        }
        Ok(Some(tls))
    }
}

fn user_in(url: &Secret) -> Result<String> {
    credentials_in(url).as_ref().and_then(Credentials::user).map(str::to_owned).ok_or_else(|| {
        Failure::usage(format!("connect: {PASSWORD} is set, but the URL names no single user"))
            .help(format!("pass --user, write amqp://user@host, or unset {PASSWORD}"))
    })
}

fn size(text: &str) -> std::result::Result<usize, &'static str> {
    let bytes = text.parse::<ByteSize>().ok().and_then(|size| size.as_u64().try_into().ok());
    bytes
        .filter(|bytes| *bytes > 0)
        .ok_or("expected a size above 0, such as 524288, 512KiB or 64MiB")
}

/// A timeout while connecting counts as an unreachable broker.
fn unreachable(error: acemq::Error) -> Failure {
    let timed_out = error.kind() == ErrorKind::Timeout;
    let failure = Failure::from(error);
    if timed_out { failure.exit_as(Exit::Unreachable) } else { failure }
}
