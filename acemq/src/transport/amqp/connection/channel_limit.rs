//! Remembers how many channels the broker allowed, across reconnects.
//!
//! RabbitMQ does not announce `channel_max_per_node` or a user's `max-channels`. It closes the
//! connection that exceeds them. Later connections therefore stay within what was open at that
//! moment. Other clients share the limit and may free channels, so it is tested again with backoff.
//!
//! After a refusal, the client opens no more channels than it had for 5 to 10 seconds, and fails other
//! calls itself. Each new refusal doubles that time, up to ten minutes.

use std::time::Duration;

use tokio::time::Instant;

use crate::{runtime::Backoff, util::sync::Mutex};

/// Short, because the broker may still have counted the channels of a lost connection.
const FIRST_HOLD: Duration = Duration::from_secs(10);
/// Long, because each refusal interrupts all consumers of the connection.
const MAX_HOLD: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(crate) struct ChannelLimit(Mutex<Option<Refusal>>);

#[derive(Debug)]
struct Refusal {
    open: u16,
    until: Instant,
    backoff: Backoff,
}

impl ChannelLimit {
    /// Records that the broker refused a channel while `open` others were open.
    pub(super) fn refused(&self, open: u16) {
        // No channel was lost, and the reconnect backoff paces further attempts.
        if open == 0 {
            return;
        }
        let now = Instant::now();
        let mut last = self.0.lock();
        last.take_if(|last| now > last.until + MAX_HOLD);
        let refusal = last.get_or_insert_with(|| Refusal {
            open,
            until: now,
            backoff: Backoff::new(FIRST_HOLD, MAX_HOLD),
        });
        refusal.open = open;
        if refusal.until <= now {
            refusal.until = now + refusal.backoff.next_delay();
        }
    }

    /// The number of channels that a new connection may open, and until when.
    pub(super) fn current(&self) -> Option<(u16, Instant)> {
        let last = self.0.lock();
        last.as_ref()
            .filter(|limit| Instant::now() < limit.until)
            .map(|limit| (limit.open, limit.until))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep_until};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hold_grows_only_with_refusals_after_it_has_expired() {
        let limit = ChannelLimit::default();
        limit.refused(0);
        assert_eq!(limit.current(), None);
        limit.refused(5);
        let (_, first) = limit.current().unwrap();
        limit.refused(3);
        assert_eq!(limit.current(), Some((3, first)));
        for _ in 0..10 {
            sleep_until(limit.current().unwrap().1).await;
            assert_eq!(limit.current(), None);
            limit.refused(5);
        }
        assert!(limit.current().unwrap().1 >= Instant::now() + MAX_HOLD / 2);
        advance(3 * MAX_HOLD).await;
        limit.refused(5);
        assert!(limit.current().unwrap().1 <= Instant::now() + FIRST_HOLD);
    }
}
