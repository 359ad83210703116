//! Counts and paces the messages that AMQP clients publish.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

const PROTOCOL_HEADER_BYTES: usize = 8;
const FRAME_END_BYTES: usize = 1;
/// The frame type that each message has exactly once.
const CONTENT_HEADER: u8 = 2;

/// The publishes of all connections of one proxy.
#[derive(Debug, Default)]
pub(super) struct Publishes {
    count: AtomicUsize,
    next_turn: Mutex<Option<Instant>>,
}

impl Publishes {
    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Waits until one more message may pass. A rate of zero is unlimited.
    pub(super) async fn admit(&self, per_second: u32) {
        if let Some(interval) = Duration::from_secs(1).checked_div(per_second) {
            sleep_until(self.reserve(interval).await).await;
        }
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    async fn reserve(&self, interval: Duration) -> Instant {
        let mut next_turn = self.next_turn.lock().await;
        let now = Instant::now();
        let turn = next_turn.map_or(now, |turn| turn.max(now));
        *next_turn = Some(turn + interval);
        turn
    }
}

/// Follows the frames that one client sends.
pub(super) struct Frames {
    /// The part of the next frame's header that has arrived.
    header: Vec<u8>,
    /// The number of bytes before that header.
    skip: usize,
}

impl Frames {
    pub(super) fn new() -> Self {
        Self { header: Vec::new(), skip: PROTOCOL_HEADER_BYTES }
    }

    /// Reads the next bytes of the stream. Returns an offset within each message that begins in them.
    pub(super) fn find_messages(&mut self, bytes: &[u8]) -> Vec<usize> {
        let mut messages = Vec::new();
        let mut offset = self.skip;
        while let Some(byte) = bytes.get(offset) {
            self.header.push(*byte);
            offset += 1;
            if let [kind, _, _, a, b, c, d] = self.header[..] {
                if kind == CONTENT_HEADER {
                    messages.push(offset);
                }
                offset += u32::from_be_bytes([a, b, c, d]) as usize + FRAME_END_BYTES;
                self.header.clear();
            }
        }
        self.skip = offset - bytes.len();
        messages
    }
}
