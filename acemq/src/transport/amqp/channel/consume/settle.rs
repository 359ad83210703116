//! Acks and nacks, and flushing them before a channel closes.
//!
//! RabbitMQ's channel process forwards 32 settlements to a quorum queue and buffers the rest until
//! those are committed. Closing loses that buffer: 165 to 807 of 10,000 messages were redelivered,
//! and up to 467 after a `basic.qos` round trip. `basic.cancel` does wait for the commit, and one
//! more round trip covers the buffer: no redelivery in 20 runs of 10,000.

use std::time::{Duration, Instant};

use super::channel::{Drain, SubscriptionChannel};
use crate::transport::{Settler, amqp::channel::close_reason::CloseReason};

impl SubscriptionChannel {
    /// Ack and nack frames that the channel process forwards without buffering, with a margin.
    const PASSED_ON: u64 = 24;
    /// The minimum time allowed for a commit.
    const PAUSE: Duration = Duration::from_millis(20);

    /// Stops deliveries and flushes earlier settlements.
    pub(super) async fn cancel(&self) -> Result<(), CloseReason> {
        let (start, settled) = (Instant::now(), self.lock().encode_acks());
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

    /// Flushes all settlements without letting another consumer overtake the unsettled deliveries.
    pub(super) async fn flush_in_order(&self, is_single_active: bool) -> Result<(), CloseReason> {
        let (is_cancelled, credit) = {
            let state = self.lock();
            (state.drain.is_some(), state.credit)
        };
        // An uncommitted settlement still occupies the prefetch, so a small one buffers nothing.
        if credit <= Self::PASSED_ON {
            return self.round_trip().await;
        }
        if is_cancelled || !is_single_active && self.is_only_consumer().await? {
            return self.flush().await;
        }
        // A cancel would activate a standby. Adding a consumer waits for a commit too. It receives
        // a message only where consumers compete, and those keep no order.
        self.begin(1).await?;
        self.round_trip().await
    }

    async fn is_only_consumer(&self) -> Result<bool, CloseReason> {
        // An exclusive consumer would refuse a second one.
        Ok(self.subscription.exclusive
            || self.inspect_queue().await?.is_some_and(|queue| queue.consumers <= 1))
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
    async fn round_trip(&self) -> Result<(), CloseReason> {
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
}
