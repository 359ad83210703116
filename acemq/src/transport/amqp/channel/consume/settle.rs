//! Acks and nacks, and flushing them before a channel closes.
//!
//! RabbitMQ's channel process forwards 32 settlements to a quorum queue and buffers the rest until
//! those are committed. Closing loses that buffer: 165 to 807 of 10,000 messages were redelivered,
//! and up to 467 after a `basic.qos` round trip. `basic.cancel` does wait for the commit, and one
//! more round trip covers the buffer: no redelivery in 20 runs of 10,000.
//!
//! An ordered consumer, or one with a backlog, cannot cancel first without reordering messages. It
//! waits 100 ms instead, so a slower broker still redelivers its last messages. A partition's
//! consumer can always cancel.

use std::time::{Duration, Instant};

use super::channel::{Drain, SubscriptionChannel};
use crate::transport::{Order, Settler, amqp::channel::close_reason::CloseReason};

impl SubscriptionChannel {
    /// Ack and nack frames that the channel process forwards without buffering, with a margin.
    const PASSED_ON: u64 = 24;
    /// The minimum time allowed for a commit.
    const PAUSE: Duration = Duration::from_millis(20);

    /// Stops deliveries and flushes earlier settlements.
    pub(super) async fn cancel(&self) -> Result<(), CloseReason> {
        let start = Instant::now();
        let settled = self.lock().encode_acks();
        self.end_consumers().await?;
        self.lock().drain = Some(Drain { commit: start.elapsed(), settled });
        self.round_trip().await
    }

    /// Flushes all settlements.
    pub(super) async fn flush(&self) -> Result<(), CloseReason> {
        let Some(drain) = self.lock().drain else { return self.cancel().await };
        if self.lock().encode_acks() - drain.settled > Self::PASSED_ON {
            // After the cancel, no request is left that waits for a commit.
            self.wait_for_commit(Self::PAUSE.max(drain.commit * 2)).await?;
        }
        self.round_trip().await
    }

    /// Flushes all settlements without reordering the unsettled deliveries. A cancel would activate
    /// a standby consumer, and requeue the deliveries in transit apart from the others.
    pub(super) async fn flush_in_order(&self, order: Order) -> Result<(), CloseReason> {
        // An uncommitted settlement still occupies the prefetch, so a small one buffers nothing.
        if self.lock().credit > Self::PASSED_ON {
            match order {
                // A second consumer waits for a commit too, and receives nothing here.
                Order::SingleActive => self.begin(1).await?,
                Order::Preferred if self.is_drained().await? => return self.flush().await,
                // No other request waits for a commit without moving a message.
                Order::Preferred | Order::Required => self.wait_for_commit(Self::PAUSE).await?,
            }
        }
        self.round_trip().await
    }

    /// Whether neither the queue nor this channel holds a message.
    async fn is_drained(&self) -> Result<bool, CloseReason> {
        let is_empty = self.inspect_queue().await?.is_some_and(|queue| queue.messages == 0);
        Ok(is_empty && self.lock().ledger.is_settled())
    }

    /// Waits several commit times. This is best effort: a lost ack causes a redelivery.
    async fn wait_for_commit(&self, pause: Duration) -> Result<(), CloseReason> {
        for _ in 0..5 {
            tokio::time::sleep(pause).await;
            self.round_trip().await?;
        }
        Ok(())
    }

    /// Returns once all earlier frames have reached the channel process.
    pub(super) async fn round_trip(&self) -> Result<(), CloseReason> {
        self.reply(self.request_qos()?).await
    }
}

impl Settler for SubscriptionChannel {
    fn is_open(&self) -> bool {
        Self::is_open(self)
    }

    fn ack(&self, tag: u64) -> bool {
        self.ack_all(&[tag])
    }

    fn ack_all(&self, tags: &[u64]) -> bool {
        self.write_acks(tags).is_ok()
    }

    fn nack(&self, tag: u64, requeue: bool) -> bool {
        self.write(|state, _| state.ledger.nack(&mut state.out, tag, requeue)).is_ok()
    }

    fn requeue_through(&self, tag: u64) {
        // A closed channel has requeued them.
        _ = self.write(|state, _| state.ledger.requeue_through(&mut state.out, tag));
    }

    fn requeue_counted(&self, tag: u64) -> bool {
        self.write(|state, _| state.ledger.reject(&mut state.out, tag, true)).is_ok()
    }
}
