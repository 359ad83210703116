//! One relayed connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::Direction;
use super::publishes::{Frames, Publishes};

/// The active network faults.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Faults {
    pub(super) stalled: bool,
    pub(super) delay: Duration,
    /// Bytes per second; zero is unlimited.
    pub(super) rate: usize,
    /// Messages per second; zero is unlimited.
    pub(super) publish_rate: u32,
    /// How often all connections were reset.
    pub(super) resets: usize,
    ways: [Way; 2],
}

/// The active faults in one direction.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Way {
    pub(super) lost: bool,
    /// How often this direction was shut down on all connections.
    pub(super) ends: usize,
    /// How many more bytes the next connection to send any delivers.
    pub(super) truncated: Option<usize>,
}

impl Faults {
    fn way(&self, direction: Direction) -> &Way {
        &self.ways[direction as usize]
    }

    pub(super) fn way_mut(&mut self, direction: Direction) -> &mut Way {
        &mut self.ways[direction as usize]
    }

    /// Clears the faults that can be undone.
    pub(super) fn restore(&mut self) {
        self.stalled = false;
        for way in &mut self.ways {
            (way.lost, way.truncated) = (false, None);
        }
    }
}

/// State shared by the connections of one proxy.
#[derive(Clone, Debug)]
pub(super) struct Network {
    pub(super) faults: Arc<watch::Sender<Faults>>,
    pub(super) under_way: Arc<AtomicUsize>,
    pub(super) requests: Arc<AtomicUsize>,
    pub(super) publishes: Arc<Publishes>,
}

/// Bytes in flight, and when they were sent.
struct Chunk {
    bytes: Vec<u8>,
    sent: Instant,
    _counted: Counted,
}

/// Bytes are in flight until they are delivered or discarded.
struct Counted(Arc<AtomicUsize>, usize);

impl Counted {
    fn new(under_way: &Arc<AtomicUsize>, bytes: usize) -> Self {
        under_way.fetch_add(bytes, Ordering::Relaxed);
        Self(Arc::clone(under_way), bytes)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// The maximum number of chunks in flight per direction. Beyond it, the sender gets backpressure.
const UNDER_WAY: usize = 64;
const CHUNK: usize = 16 * 1024;

/// A fault closes the connection.
struct Over;

/// Relays both directions until both are closed, or a fault ends the connection.
pub(super) async fn relay(mut client: TcpStream, mut server: TcpStream, network: Network) {
    for stream in [&client, &server] {
        // A proxy should not be the slow part.
        stream.set_nodelay(true).ok();
    }
    let mut faults = network.faults.subscribe();
    let resets = faults.borrow().resets;
    let (from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = server.split();
    let relayed = async {
        tokio::try_join!(
            one_way(from_client, &mut to_server, Direction::ToServer, &network),
            one_way(from_server, &mut to_client, Direction::ToClient, &network),
        )
    };
    let reset = tokio::select! {
        _ = relayed => false,
        () = until(&mut faults, |faults| faults.resets != resets) => true,
    };
    if reset {
        for stream in [&client, &server] {
            stream.set_zero_linger().ok();
        }
    }
}

async fn one_way(
    from: ReadHalf<'_>,
    to: &mut WriteHalf<'_>,
    direction: Direction,
    network: &Network,
) -> Result<(), Over> {
    let (sender, receiver) = mpsc::channel(UNDER_WAY);
    let taken = async {
        take(from, sender, direction, network).await;
        Ok(())
    };
    tokio::try_join!(taken, deliver(receiver, to, direction, network)).map(|_| ())
}

async fn take(
    mut from: ReadHalf<'_>,
    chunks: mpsc::Sender<Chunk>,
    direction: Direction,
    network: &Network,
) {
    loop {
        let mut bytes = Vec::with_capacity(CHUNK);
        match from.read_buf(&mut bytes).await {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
        if direction == Direction::ToServer {
            network.requests.fetch_add(1, Ordering::Relaxed);
        }
        let chunk = Chunk {
            sent: Instant::now(),
            _counted: Counted::new(&network.under_way, bytes.len()),
            bytes,
        };
        if chunks.send(chunk).await.is_err() {
            return;
        }
    }
}

async fn deliver(
    mut chunks: mpsc::Receiver<Chunk>,
    to: &mut WriteHalf<'_>,
    direction: Direction,
    network: &Network,
) -> Result<(), Over> {
    let mut faults = network.faults.subscribe();
    let mut frames = Frames::new();
    let ends = faults.borrow().way(direction).ends;
    let (mut ended, mut lost, mut left) = (false, false, None);
    loop {
        let chunk = tokio::select! {
            biased;
            () = until(&mut faults, |faults| faults.way(direction).ends != ends), if !ended => {
                ended = true;
                to.shutdown().await.ok();
                continue;
            }
            chunk = chunks.recv() => chunk,
        };
        let Some(Chunk { bytes, sent, _counted }) = chunk else { break };
        let delay = faults.borrow().delay;
        sleep_until(sent + delay).await;
        until(&mut faults, |faults| !faults.stalled).await;
        lost |= faults.borrow().way(direction).lost;
        if lost || ended {
            continue;
        }
        left = left.or_else(|| truncation(&network.faults, direction));
        let whole = left.is_none_or(|left| left > bytes.len());
        let bytes = &bytes[..left.unwrap_or(bytes.len()).min(bytes.len())];
        let messages = match direction {
            Direction::ToServer => frames.find_messages(bytes),
            Direction::ToClient => Vec::new(),
        };
        if write_messages(bytes, &messages, to, network).await.is_err() {
            return Ok(());
        }
        if !whole {
            return Err(Over);
        }
        left = left.map(|left| left - bytes.len());
    }
    // The end of the stream is data too: a stalled network holds it back.
    if !lost {
        until(&mut faults, |faults| !faults.stalled).await;
        to.shutdown().await.ok();
    }
    Ok(())
}

/// Waits for a condition on the faults. Returns no borrow, which would block updates.
async fn until(faults: &mut watch::Receiver<Faults>, such: impl FnMut(&Faults) -> bool) {
    // The sender is held by the connection too.
    faults.wait_for(such).await.map(drop).ok();
}

/// How many more bytes this connection may deliver, if it is the one to be truncated.
fn truncation(network: &watch::Sender<Faults>, direction: Direction) -> Option<usize> {
    let mut bytes = None;
    // No task needs to be notified.
    network.send_if_modified(|faults| {
        bytes = faults.way_mut(direction).truncated.take();
        false
    });
    bytes
}

/// Writes within the limit on publishes, which pauses at each offset in `messages`.
async fn write_messages(
    bytes: &[u8],
    messages: &[usize],
    to: &mut WriteHalf<'_>,
    network: &Network,
) -> std::io::Result<()> {
    let mut written = 0;
    for &offset in messages {
        let rate = network.faults.borrow().publish_rate;
        if rate > 0 {
            write(&bytes[written..offset], to, &network.faults).await?;
            written = offset;
        }
        network.publishes.admit(rate).await;
    }
    write(&bytes[written..], to, &network.faults).await
}

/// Writes within the bandwidth limit.
async fn write(
    mut bytes: &[u8],
    to: &mut WriteHalf<'_>,
    faults: &watch::Sender<Faults>,
) -> std::io::Result<()> {
    while !bytes.is_empty() {
        let rate = faults.borrow().rate;
        // Small writes let a new limit take effect quickly.
        let size = if rate == 0 { bytes.len() } else { (rate / 20).clamp(1, bytes.len()) };
        if rate > 0 {
            sleep(Duration::from_secs_f64(size as f64 / rate as f64)).await;
        }
        let (piece, rest) = bytes.split_at(size);
        to.write_all(piece).await?;
        bytes = rest;
    }
    Ok(())
}
