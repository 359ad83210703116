//! The standalone HTTP server. Slow or idle clients cannot exhaust its connections.

use std::{
    collections::VecDeque,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::Router;
use hyper::{
    server::conn::http1,
    service::{Service as _, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    net::{TcpListener, TcpStream},
    task::yield_now,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::ActuatorBuilder;
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
};

const MAX_CONNECTIONS: usize = 64;
/// The size limit of the request line and headers, in bytes.
const MAX_REQUEST: usize = 32 * 1024;
/// The timeout for reading a request's headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a whole connection, including the check and a slow reader.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The time that responses in flight get during shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay after a failed accept. Without free file descriptors, a retry would fail immediately.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A small HTTP server for a client's metrics, health and info. If the application already has a
/// web server, use [`ActuatorBuilder::router`].
///
/// | path | response |
/// |---|---|
/// | `/acemq-metrics` | Prometheus text |
/// | `/acemq-health` | [`Client::health`] as JSON; 503 only when it is down |
/// | `/acemq-health/readiness` | [`Client::is_ready`], unless [`ready_without_broker`](ActuatorBuilder::ready_without_broker) is set: 200 or 503 |
/// | `/acemq-health/liveness` | [`Client::is_live`]: 200 or 503 |
/// | `/acemq-info` | library, application, transport and capabilities as JSON |
///
/// | field of `/acemq-health` | meaning |
/// |---|---|
/// | `status`, `checked` | `up`, `degraded` or `down`; an RFC 3339 time |
/// | `detail` | each component that is not up, with its reason; otherwise the reason for a blocked connection |
/// | `parts.consumers` | the number of consumers, groups and stream consumers |
/// | `parts.blocked`, `parts.blockedReason` | broker backpressure; `blocked` is null while disconnected |
/// | `parts.roundTripMillis` | the round trip of the slower connection |
/// | `parts.components` | objects with `kind`, `name` and `status` |
///
/// `/acemq-info` has `library`, `libraryVersion`, `name`, `version`, `transport` and `capabilities`.
/// Those are `publisher-confirms`, `dead-lettering`, `persistence` and `quorum-queues`, plus `streams`
/// and `stream-filters` if the connected broker has them.
///
/// A request may have 32 KiB of headers, and concurrent requests share one health check.
/// Each connection serves one request, with a 5-second read timeout and a 30-second total timeout.
/// Beyond 64 connections, the oldest is evicted, idle ones first.
///
/// The actuator outlives the client, and reports live but not ready while handlers drain. Dropping
/// it stops the server immediately.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::actuator::{Actuator, Prometheus};
///
/// let mq = acemq::connect("memory://actuator-example").await?;
/// let actuator = Actuator::builder(&mq)
///     .application("shop", "1.4.0")
///     .metrics(Prometheus::install()?)
///     .serve_at(([127, 0, 0, 1], 0)) // or `.serve()`, at port 9464
///     .await?;
/// println!("see http://{}/acemq-health", actuator.address());
///
/// mq.close().await?;
/// actuator.close().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping an actuator stops it"]
pub struct Actuator {
    address: SocketAddr,
    closing: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl Actuator {
    /// The address of [`ActuatorBuilder::serve`]: `127.0.0.1:9464`.
    pub const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9464);

    /// Creates a builder for this client, including components started later.
    pub fn builder(client: &Client) -> ActuatorBuilder {
        ActuatorBuilder::new(client)
    }

    pub(super) async fn start(address: SocketAddr, router: Router) -> Result<Self> {
        let refused = |error: io::Error| {
            let text = format!(
                "cannot serve metrics and health at {address}: {error}; choose a free port on a \
                 local address"
            );
            Error::new(ErrorKind::Config, text).with_quoted_source(error)
        };
        let listener = TcpListener::bind(address).await.map_err(refused)?;
        let address = listener.local_addr().map_err(refused)?;
        tracing::info!(%address, "serving metrics and health");
        let closing = CancellationToken::new();
        let task = AbortOnDropHandle::new(tokio::spawn(serve(listener, router, closing.clone())));
        Ok(Self { address, closing, task })
    }

    /// The bound address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the server, allowing 1 second for responses in flight. On return, the port is free and
    /// all its tasks have exited.
    ///
    /// # Cancellation
    /// Dropping the future stops the server immediately.
    pub async fn close(self) {
        self.closing.cancel();
        self.task.await.ok();
    }
}

async fn serve(listener: TcpListener, router: Router, closing: CancellationToken) {
    // Oldest first.
    let mut open = VecDeque::<Connection>::new();
    while let Some(stream) = closing.run_until_cancelled(accept(&listener)).await {
        open.retain(|connection| !connection.task.is_finished());
        // Waiting for room would let idle sockets lock the liveness probe out.
        if open.len() >= MAX_CONNECTIONS {
            let idle = open.iter().position(Connection::is_idle);
            if let Some(evicted) = open.remove(idle.unwrap_or(0)) {
                evicted.abort().await;
            }
        }
        open.push_back(Connection::start(stream, router.clone()));
        // During a flood, this lets the connection read its request before it can be evicted.
        yield_now().await;
    }
    drop(listener);
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    for mut connection in open {
        if connection.is_idle() || timeout_at(deadline, &mut connection.task).await.is_err() {
            connection.abort().await;
        }
    }
}

async fn accept(listener: &TcpListener) -> TcpStream {
    let mut is_logged = false;
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                if !is_logged {
                    tracing::warn!(%error, "the actuator cannot accept connections; retrying");
                    is_logged = true;
                }
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

struct Connection {
    task: AbortOnDropHandle<()>,
    has_request: Arc<AtomicBool>,
}

impl Connection {
    fn start(stream: TcpStream, router: Router) -> Self {
        let has_request = Arc::new(AtomicBool::new(false));
        let router = TowerToHyperService::new(router);
        let received = Arc::clone(&has_request);
        let service = service_fn(move |request| {
            received.store(true, Ordering::Relaxed);
            router.call(request)
        });
        let served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIMEOUT)
            .max_buf_size(MAX_REQUEST)
            .keep_alive(false)
            // netcat and BusyBox's wget close their side after the request.
            .half_close(true)
            .serve_connection(TokioIo::new(stream), service);
        let task = tokio::spawn(async move {
            match timeout(CONNECTION_TIMEOUT, served).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!(%error, "a request to the actuator failed"),
                Err(_) => tracing::debug!("a request to the actuator timed out"),
            }
        });
        Self { task: AbortOnDropHandle::new(task), has_request }
    }

    /// Whether no complete request has arrived yet.
    fn is_idle(&self) -> bool {
        !self.has_request.load(Ordering::Relaxed)
    }

    async fn abort(self) {
        self.task.abort();
        self.task.await.ok();
    }
}
