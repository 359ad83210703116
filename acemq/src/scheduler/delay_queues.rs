//! The scheduler's fixed-TTL delay queues.
//!
//! A queue expires messages only at its head. With one TTL per queue, a short delay never waits
//! behind a long one.

use std::time::Duration;

use crate::{
    connection::Client,
    error::Result,
    topology::{Exchange, Queue, Topology, declare_auxiliary_topology},
    util::clock::{Clock, from_epoch_millis},
};

/// The exchange of all scheduled messages.
pub(super) const EXCHANGE: &str = "acemq.schedule";

/// The queue to which every delay queue dead-letters.
pub(super) const DUE: &str = "acemq.schedule.due";

/// A remainder this short is slept, since another delay queue would make the message a second late.
pub(super) const MAX_SLEEP: Duration = Duration::from_millis(5);

/// A delay queue and its TTL.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DelayQueue {
    pub(super) name: &'static str,
    pub(super) wait: Duration,
}

const fn delay_queue(name: &'static str, seconds: u64) -> DelayQueue {
    DelayQueue { name, wait: Duration::from_secs(seconds) }
}

/// Delay queues that dead-letter to [`DUE`].
#[derive(Debug)]
pub(super) struct DelayQueues {
    /// The longest first.
    pub(super) queues: [DelayQueue; 5],
    pub(super) is_quorum: bool,
}

/// The queues of the other AceMQ libraries, with identical arguments.
pub(super) static CLASSIC: DelayQueues = DelayQueues {
    queues: [
        delay_queue("acemq.schedule.1h", 3_600),
        delay_queue("acemq.schedule.10m", 600),
        delay_queue("acemq.schedule.1m", 60),
        delay_queue("acemq.schedule.10s", 10),
        delay_queue("acemq.schedule.1s", 1),
    ],
    is_quorum: false,
};

/// Quorum queues with at-least-once dead-lettering.
pub(super) static QUORUM: DelayQueues = DelayQueues {
    queues: [
        delay_queue("acemq.schedule.quorum.1h", 3_600),
        delay_queue("acemq.schedule.quorum.10m", 600),
        delay_queue("acemq.schedule.quorum.1m", 60),
        delay_queue("acemq.schedule.quorum.10s", 10),
        delay_queue("acemq.schedule.quorum.1s", 1),
    ],
    is_quorum: true,
};

impl DelayQueues {
    /// The delay queue for a message whose delivery failed.
    pub(super) fn for_retry(&self) -> &DelayQueue {
        let [.., ten_seconds, _] = &self.queues;
        ten_seconds
    }

    /// The next delay queue: the longest that does not make the message late, or else the shortest.
    /// `None` means delivery after [`sleep_until`]. Both times are Unix milliseconds.
    pub(super) fn next(&self, due: i64, now: i64) -> Option<&DelayQueue> {
        let remaining = u64::try_from(due.saturating_sub(now)).map(Duration::from_millis).ok()?;
        let shortest = self.queues.last().filter(|_| remaining > MAX_SLEEP);
        self.queues.iter().find(|queue| queue.wait <= remaining).or(shortest)
    }

    pub(super) async fn declare(&self, client: &Client) -> Result<()> {
        declare_auxiliary_topology(client, &self.topology()).await
    }

    pub(super) fn topology(&self) -> Topology {
        // Other languages declare the classic queues and `DUE` too, and send no queue type.
        let waiting = |delay_queue: &DelayQueue| {
            let queue =
                Queue::waiting(delay_queue.name, delay_queue.wait, (EXCHANGE, DUE), self.is_quorum);
            if self.is_quorum { queue } else { queue.untyped() }
        };
        let queues = self.queues.iter().map(waiting).chain([Queue::new(DUE).untyped()]);
        queues.fold(Topology::new().exchange(Exchange::direct(EXCHANGE)), |topology, queue| {
            let name = queue.spec.name.clone();
            topology.queue(queue).bind(&*name, EXCHANGE, &*name)
        })
    }
}

/// Sleeps through the last milliseconds before `due`, so that no message is early.
pub(super) async fn sleep_until(due: i64, clock: Clock) {
    if let Some(due) = from_epoch_millis(due)
        && let Ok(remaining) = due.duration_since(clock.time_of_day())
    {
        tokio::time::sleep(remaining.min(MAX_SLEEP)).await;
    }
}
