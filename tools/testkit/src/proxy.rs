//! A TCP proxy that injects network faults.

mod publishes;
mod relay;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use url::Url;

use self::publishes::Publishes;
use self::relay::{Faults, Network, relay};
use crate::ports::Port;

/// The direction of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    ToServer,
    /// From the server to the client.
    ToClient,
}

/// Forwards TCP connections to a server, and injects faults on request.
///
/// Dropping it closes every connection and stops listening.
#[derive(Debug)]
pub struct Proxy {
    port: Port,
    target: watch::Sender<String>,
    faults: Arc<watch::Sender<Faults>>,
    under_way: Arc<AtomicUsize>,
    requests: Arc<AtomicUsize>,
    publishes: Arc<Publishes>,
    listening: Option<Listening>,
}

#[derive(Debug)]
struct Listening {
    /// Dropping it ends the task.
    _stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Proxy {
    /// Starts relaying to `target`, written `host:port`.
    pub async fn start(target: &str) -> Self {
        let mut proxy = Self {
            port: Port::lease(),
            target: watch::Sender::new(target.to_owned()),
            faults: Arc::new(watch::Sender::new(Faults::default())),
            under_way: Arc::default(),
            requests: Arc::default(),
            publishes: Arc::default(),
            listening: None,
        };
        proxy.restore().await;
        proxy
    }

    /// Starts relaying to the server of `url`, whose port must be written out.
    ///
    /// # Panics
    ///
    /// When `url` names no host and port.
    pub async fn in_front_of(url: &str) -> Self {
        Self::start(&address_of(url)).await
    }

    /// Relays new connections to the server of `url`, as after a DNS change. Open ones stay.
    pub fn redirect(&self, url: &str) {
        self.target.send_replace(address_of(url));
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port.number()).into()
    }

    /// `url` with this proxy's host and port.
    ///
    /// # Panics
    ///
    /// When `url` is no URL with a host.
    pub fn url_for(&self, url: &str) -> String {
        let mut url = Url::parse(url).expect("a URL");
        url.set_host(Some("127.0.0.1")).expect("a URL with a host");
        url.set_port(Some(self.port.number())).expect("a URL with a host");
        url.into()
    }

    /// Closes every connection, and refuses new ones until [`restore`](Self::restore).
    pub async fn cut(&mut self) {
        if let Some(Listening { _stop, task }) = self.listening.take() {
            drop(_stop);
            task.await.expect("relay connections");
        }
    }

    /// Keeps connections open and accepts new ones, but buffers their data until
    /// [`restore`](Self::restore).
    pub fn stall(&self) {
        self.faults.send_modify(|faults| faults.stalled = true);
    }

    /// The number of bytes that were read but not yet delivered.
    pub fn under_way(&self) -> usize {
        self.under_way.load(Ordering::Relaxed)
    }

    /// The number of reads from clients. These are the round trips of a client that writes small
    /// requests at once and waits for each response.
    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    /// Adds latency in both directions. Zero disables it.
    pub fn delay(&self, delay: Duration) {
        self.faults.send_modify(|faults| faults.delay = delay);
    }

    /// Limits the bandwidth of each connection and direction. Zero disables the limit.
    pub fn slow(&self, bytes_per_second: usize) {
        self.faults.send_modify(|faults| faults.rate = bytes_per_second);
    }

    /// Limits the messages that AMQP clients without TLS publish, over all connections together.
    /// Other frames wait behind them, as under a broker's flow control. Zero disables the limit.
    pub fn limit_publishes(&self, per_second: u32) {
        self.faults.send_modify(|faults| faults.publish_rate = per_second);
    }

    /// The number of messages that AMQP clients without TLS have published through the proxy.
    pub fn publishes(&self) -> usize {
        self.publishes.count()
    }

    /// Discards traffic in that direction until [`restore`](Self::restore). A connection that has
    /// lost bytes never recovers, as when a firewall has dropped its state.
    pub fn lose(&self, direction: Direction) {
        self.faults.send_modify(|faults| faults.way_mut(direction).lost = true);
    }

    /// Closes the next connection that sends in that direction, after delivering `bytes` more.
    /// Applies once.
    pub fn truncate(&self, direction: Direction, bytes: usize) {
        self.faults.send_modify(|faults| faults.way_mut(direction).truncated = Some(bytes));
    }

    /// Shuts down that direction of every open connection and discards further data in it. The
    /// other direction stays open.
    pub fn half_close(&self, direction: Direction) {
        self.faults.send_modify(|faults| faults.way_mut(direction).ends += 1);
    }

    /// Resets both sides of every open connection. New connections are accepted.
    pub fn reset(&self) {
        self.faults.send_modify(|faults| faults.resets += 1);
    }

    /// Undoes [`cut`](Self::cut), [`stall`](Self::stall), [`lose`](Self::lose) and a pending
    /// [`truncate`](Self::truncate). Latency and rate limits remain.
    pub async fn restore(&mut self) {
        self.faults.send_modify(Faults::restore);
        if self.listening.is_some() {
            return;
        }
        // A process that another test is starting holds the last listener until it calls `exec`.
        let end = Instant::now() + Duration::from_secs(10);
        let listener = loop {
            match TcpListener::bind(self.address()).await {
                Err(_) if Instant::now() < end => tokio::task::yield_now().await,
                bound => break bound.expect("listen as a proxy"),
            }
        };
        let (stop, stopped) = oneshot::channel();
        let network = Network {
            faults: Arc::clone(&self.faults),
            under_way: Arc::clone(&self.under_way),
            requests: Arc::clone(&self.requests),
            publishes: Arc::clone(&self.publishes),
        };
        let task = tokio::spawn(accept(listener, self.target.subscribe(), network, stopped));
        self.listening = Some(Listening { _stop: stop, task });
    }
}

fn address_of(url: &str) -> String {
    let url = Url::parse(url).expect("a URL");
    let host = url.host_str().expect("a URL with a host");
    format!("{host}:{}", url.port().expect("a URL with a port"))
}

async fn accept(
    listener: TcpListener,
    target: watch::Receiver<String>,
    network: Network,
    mut stopped: oneshot::Receiver<()>,
) {
    let mut relays = JoinSet::new();
    loop {
        tokio::select! {
            _ = &mut stopped => break,
            accepted = listener.accept() => {
                let Ok((client, _)) = accepted else { continue };
                let (target, network) = (target.borrow().clone(), network.clone());
                relays.spawn(async move {
                    // A server that is down closes the client's connection as well.
                    if let Ok(server) = TcpStream::connect(target).await {
                        relay(client, server, network).await;
                    }
                });
            }
            // Reaps finished tasks.
            Some(_) = relays.join_next() => {}
        }
    }
    drop(listener);
    relays.shutdown().await;
}
