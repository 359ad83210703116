//! A relay between a client and a server, with faults.

mod relay;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use url::Url;

use self::relay::{Faults, Network, relay};
use crate::ports::Port;

/// Which way bytes go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    ToServer,
    /// From the server to the client.
    ToClient,
}

/// Relays TCP connections to a server, until it is told to do worse.
///
/// Dropping it closes every connection and stops listening.
#[derive(Debug)]
pub struct Proxy {
    port: Port,
    target: watch::Sender<String>,
    faults: Arc<watch::Sender<Faults>>,
    under_way: Arc<AtomicUsize>,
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

    /// Keeps connections open and accepts new ones, but forwards nothing until
    /// [`restore`](Self::restore). What was sent meanwhile arrives then.
    pub fn stall(&self) {
        self.faults.send_modify(|faults| faults.stalled = true);
    }

    /// How many bytes it has taken from either side and not delivered yet.
    pub fn under_way(&self) -> usize {
        self.under_way.load(Ordering::Relaxed)
    }

    /// Delivers every byte this much later, in both directions; zero ends that.
    pub fn delay(&self, delay: Duration) {
        self.faults.send_modify(|faults| faults.delay = delay);
    }

    /// Delivers at most so many bytes a second in each direction of a connection; zero ends that.
    pub fn slow(&self, bytes_per_second: usize) {
        self.faults.send_modify(|faults| faults.rate = bytes_per_second);
    }

    /// Takes what comes in that direction and delivers none of it, until
    /// [`restore`](Self::restore). A connection that has lost bytes stays deaf for good, as behind
    /// a firewall that has forgotten it.
    pub fn lose(&self, direction: Direction) {
        self.faults.send_modify(|faults| faults.way_mut(direction).lost = true);
    }

    /// Delivers so many more bytes in that direction of the connection that next sends any, and
    /// then closes it. It is done once.
    pub fn truncate(&self, direction: Direction, bytes: usize) {
        self.faults.send_modify(|faults| faults.way_mut(direction).truncated = Some(bytes));
    }

    /// Ends that direction of every open connection. The other one goes on; what is still sent in
    /// the one that has ended is lost.
    pub fn half_close(&self, direction: Direction) {
        self.faults.send_modify(|faults| faults.way_mut(direction).ends += 1);
    }

    /// Ends every open connection at once, with a reset to both sides. New ones are accepted.
    pub fn reset(&self) {
        self.faults.send_modify(|faults| faults.resets += 1);
    }

    /// Undoes [`cut`](Self::cut), [`stall`](Self::stall) and [`lose`](Self::lose), and a
    /// [`truncate`](Self::truncate) that has not happened; a delay and a bound stay.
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
        let network =
            Network { faults: Arc::clone(&self.faults), under_way: Arc::clone(&self.under_way) };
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
            // Else those that ended would pile up.
            Some(_) = relays.join_next() => {}
        }
    }
    drop(listener);
    relays.shutdown().await;
}
