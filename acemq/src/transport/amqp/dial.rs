//! Chooses a node and connects to it.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::timeout;

use super::{
    address::Address,
    connection::{
        channel_limit::ChannelLimit,
        handle::Connection,
        handshake::{self, Negotiated},
        socket,
        tasks::DriverHandle,
        token,
    },
    error,
    limits::{Quirks, limits},
    link::{AmqpLink, NodeCursor},
    lookup::Lookups,
};
use crate::{
    error::{Error, ErrorKind, Result},
    security::{Access, CredentialsProvider, Tls},
    transport::{DialOptions, Link},
};

/// The nodes of a broker or cluster, and their credentials.
#[derive(Debug)]
pub(super) struct Target {
    nodes: Vec<DialTarget>,
    credentials: Option<CredentialsProvider>,
    /// The node to try first: the last that worked, or its successor after a lost connection.
    first: Arc<AtomicUsize>,
    /// For the consuming and the publishing connection.
    channel_limits: [Arc<ChannelLimit>; 2],
}

#[derive(Debug)]
struct DialTarget {
    address: Address,
    /// `None` for a plain connection.
    tls: Option<Tls>,
}

impl Target {
    /// # Errors
    /// `Config` for settings that contradict each other.
    pub(super) fn new(addresses: Vec<Address>, access: Access) -> Result<Self> {
        let Access { credentials, external, tls } = access;
        if addresses.windows(2).any(|pair| pair[0].wants_tls != pair[1].wants_tls) {
            return Err(invalid_config(
                "the URLs mix amqps:// and amqp://; use one scheme for all of them",
            ));
        }
        let mut nodes = Vec::new();
        for mut address in addresses {
            if external {
                address.is_external = true;
            }
            let tls = tls_of(&address, tls.as_ref())?;
            if address.is_external && !tls.as_ref().is_some_and(Tls::has_client_certificate) {
                return Err(invalid_config(
                    "EXTERNAL authentication requires a client certificate; set Tls::client_certificate_files and use an amqps:// URL",
                ));
            }
            if address.is_external && credentials.is_some() {
                return Err(invalid_config(
                    "EXTERNAL authentication cannot be combined with credentials; leave one of them out",
                ));
            }
            nodes.push(DialTarget { address, tls });
        }
        if nodes.is_empty() {
            return Err(invalid_config("no broker URL was given"));
        }
        let named = nodes.iter().map(|node| &node.address).find(|address| address.names_user);
        let user = named.and_then(Address::user);
        let credentials = credentials.map(|provider| provider.with_url_user(user));
        Ok(Self { nodes, credentials, first: Arc::default(), channel_limits: Default::default() })
    }

    /// `None` for a cluster.
    pub(super) fn only_address(&self) -> Option<&Address> {
        let [node] = &*self.nodes else { return None };
        Some(&node.address)
    }
}

fn tls_of(address: &Address, set: Option<&Tls>) -> Result<Option<Tls>> {
    let why = match (address.wants_tls, set, &address.tls) {
        (false, None, _) => return Ok(None),
        (false, Some(tls), _) if tls.is_disabled() => {
            tls.check()?;
            return Ok(None);
        }
        (false, Some(_), _) => "TLS is configured but the URL is amqp://; use amqps://",
        (true, Some(tls), _) if tls.is_disabled() => {
            "TLS is disabled but the URL is amqps://; use amqp:// for a plain connection"
        }
        (true, Some(_), Some(_)) => {
            "TLS is configured by both URL parameters and Connect::tls; leave one of them out"
        }
        (true, set, own) => {
            let tls = own.as_ref().or(set).cloned().unwrap_or_default();
            tls.check()?;
            return Ok(Some(tls));
        }
    };
    Err(invalid_config(why))
}

fn invalid_config(why: &str) -> Error {
    Error::new(ErrorKind::Config, format!("cannot connect: {why}"))
}

/// Tries each node once. A timeout or dropping the future closes the socket.
pub(super) async fn dial(target: &Target, options: DialOptions) -> Result<Arc<dyn Link>> {
    let bound = options.step_timeout;
    let login = match &target.credentials {
        None => None,
        Some(provider) => Some(token::load(provider, bound).await?),
    };
    let count = target.nodes.len();
    let first = target.first.load(Ordering::Relaxed);
    let mut failures = Vec::new();
    for index in (0..count).map(|turn| (first + turn) % count) {
        let address = &target.nodes[index].address;
        let address = match &login {
            Some(login) => address.with_login(login),
            None => address.clone(),
        };
        let failure = match dial_node(target, index, &address, &options).await {
            Ok(link) => {
                target.first.store(index, Ordering::Relaxed);
                return Ok(Arc::new(link));
            }
            Err(error) => error,
        };
        if failures.len() + 1 < count {
            tracing::warn!(
                connection = %options.connection_name, %address, error = %failure,
                "one of several addresses failed; trying the next"
            );
        }
        failures.push(failure);
    }
    Err(combine_failures(failures))
}

/// Tries the IP addresses of a node's host name. Each one that accepts the TCP connection gets a
/// full timeout, so that a name with many addresses does not shorten the handshake's.
async fn dial_node(
    target: &Target,
    node: usize,
    address: &Address,
    options: &DialOptions,
) -> Result<AmqpLink> {
    let bound = options.step_timeout;
    let mut untried = Vec::new();
    let mut failures = Vec::new();
    loop {
        let attempt = connect(target, node, address, options, &mut untried);
        let failure = match timeout(bound, attempt).await {
            Ok(Ok(link)) => return Ok(link),
            Ok(Err(error)) => error,
            Err(_) => error::timed_out(&format!("connect to {address}"), bound),
        };
        if untried.is_empty() || !failure.is_transient() {
            failures.push(failure);
            return Err(combine_failures(failures));
        }
        tracing::warn!(
            connection = %options.connection_name, %address, error = %failure,
            "one of the host's IP addresses failed; trying the next"
        );
        failures.push(failure);
    }
}

/// The error of an attempt in which every address failed.
fn combine_failures(mut failures: Vec<Error>) -> Error {
    if failures.len() == 1 {
        return failures.remove(0);
    }
    let texts: Vec<_> = failures.iter().map(Error::to_string).collect();
    let text = format!("all {} addresses failed: {}", failures.len(), texts.join(" | "));
    // Prefer a permanent error, then a refusal such as a limit, then an unreachable node.
    let refuses = |error: &Error| !error.is_transient();
    let answers = |error: &Error| !matches!(error.kind(), ErrorKind::Connect | ErrorKind::Timeout);
    let primary = failures.iter().position(refuses).or_else(|| failures.iter().position(answers));
    let primary = primary.unwrap_or(0);
    let primary = failures.swap_remove(primary);
    Error::new(primary.kind(), text).with_quoted_source(primary)
}

async fn connect(
    target: &Target,
    node: usize,
    address: &Address,
    options: &DialOptions,
    untried: &mut Vec<SocketAddr>,
) -> Result<AmqpLink> {
    let tls = target.nodes[node].tls.as_ref();
    if tls.is_some_and(Tls::verifies_nothing) {
        tracing::warn!(
            connection = %options.connection_name, %address,
            "the broker's certificate is not verified: traffic can be intercepted and modified"
        );
    }
    let mut socket = socket::open(address, tls, options.step_timeout, untried).await?;
    let Negotiated { tuning, version } =
        handshake::run(&mut socket, address, &options.connection_name)
            .await
            .map_err(|error| error::of_handshake(address, tls, error))?;

    tracing::trace!(?version, ?tuning, "completed the AMQP handshake");
    let limits = limits(version.as_deref(), tuning.frame_max, options.body_max);
    let token_expiry = token::expiry(&address.password);
    let user = address.user().filter(|_| token_expiry.is_none());
    let channel_limit = Arc::clone(&target.channel_limits[usize::from(options.publishes)]);
    let quirks = Quirks::of(version.as_deref());
    let connection = Connection::new(
        limits,
        quirks,
        tuning.channel_max,
        channel_limit,
        user,
        options.step_timeout,
    );
    let heartbeat = Duration::from_secs(tuning.heartbeat.into());
    let driver = DriverHandle::spawn(socket, &connection, heartbeat).map_err(|cause| {
        connection.end("it has no driver");
        let text = format!("cannot start the watchdog thread of the connection to {address}");
        Error::new(ErrorKind::Connect, text).with_source(cause)
    })?;
    if let (Some(provider), Some(expires)) = (&target.credentials, token_expiry) {
        connection.spawn(token::renew(driver.clone(), provider.clone(), expires));
    }

    let node = NodeCursor { node, count: target.nodes.len(), first: Arc::clone(&target.first) };
    let peer = address.to_string();
    let lookups = Lookups::new(address.clone(), tls.cloned(), target.credentials.clone());
    let mut link = AmqpLink { connection, driver, publisher: None, lookups, node, peer, version };
    if options.publishes {
        link.open_publisher().await?;
    }
    Ok(link)
}
