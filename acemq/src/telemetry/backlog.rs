//! The gauges of the messages that wait for each consumed queue.
//!
//! With a recorder, a client samples each queue that it consumes every 15 seconds, also on standby
//! and while paused. A sample is one passive declare, and the queues take turns. It uses a spare
//! channel, so that a refusal does not affect the consumer. If several clients of a process consume
//! one queue, the highest count is reported.
//!
//! A delay queue is sampled only while it has messages, and after this client has sent it one. Each has
//! its own series, so the highest count of all replicas is right although none samples them all.
//! A client finds the messages of earlier processes at its first sample, and then every hour.
//! RabbitMQ 3 logs an error for each missing queue, so there it looks only in those of the retry policy.
//!
//! The queue's count is NaN in these cases:
//!
//! - The consumer is recovering or closed, or the queue does not answer.
//! - The queue is empty and all its consumers are paused. The broker gives the same answer for a
//!   queue without a leader.
//! - A sample fails, for example without a permission or at `channel_max`. The next samples back
//!   off, up to an hour.
//! - A paused consumer's queue has `expires`, or only another client has declared it. A sample
//!   could renew its expiry. An expiry that a policy sets is invisible to the client, and is
//!   renewed.
//! - A sample has met a user's or node's channel limit, for which the broker closes the connection.
//!   The client then takes no more samples.

use std::{collections::HashMap, mem, sync::Arc};

use metrics::{Key, Label};

use super::{
    Meters,
    names::{CONSUME_BACKLOG, CONSUME_PENDING},
    recorder::label,
    shared::SharedGauge,
};

/// One sample of a queue. `None` is unknown.
pub(crate) struct Backlog {
    pub(crate) queue: Arc<str>,
    pub(crate) ready: Option<u64>,
    /// Only this client's.
    pub(crate) unsettled: u64,
    /// By the name of the delay queue.
    pub(crate) delayed: Vec<(String, Option<u64>)>,
}

/// One client's gauges. An unknown one is NaN, because a recorder keeps the last value.
#[derive(Default)]
pub(crate) struct BacklogGauges(HashMap<Key, SharedGauge>);

impl BacklogGauges {
    /// Replaces the previous sample. Queues that share a label add up their known counts.
    #[expect(clippy::mutable_key_type, reason = "a key only caches its own hash")]
    pub(crate) fn set(&mut self, meters: &Meters, backlogs: Vec<Backlog>) {
        let [in_queue, prefetch] = ["queue", "prefetch"].map(|it| label("location", it));
        let mut totals = HashMap::<Key, Option<u64>>::new();
        for Backlog { queue, ready, unsettled, delayed } in backlogs {
            let of_queue = &meters.of_queue(&queue).queue;
            let pending = |place| Key::from_parts(CONSUME_PENDING, vec![of_queue.clone(), place]);
            let counts = [
                (Key::from_parts(CONSUME_BACKLOG, vec![of_queue.clone()]), ready),
                (pending(in_queue.clone()), ready),
                (pending(prefetch.clone()), Some(unsettled)),
            ];
            let delayed =
                delayed.iter().map(|(name, count)| (pending(location(&queue, name)), *count));
            for (key, count) in counts.into_iter().chain(delayed) {
                let total = totals.entry(key).or_default();
                if let Some(count) = count {
                    *total.get_or_insert(0) += count;
                }
            }
        }
        let mut previous = mem::take(&mut self.0);
        for (key, total) in totals {
            let gauge = previous.remove(&key).unwrap_or_else(|| {
                let is_own = key.labels().any(|label| *label == prefetch);
                if is_own {
                    SharedGauge::total(key.clone())
                } else {
                    SharedGauge::highest(key.clone())
                }
            });
            gauge.set(total.map_or(f64::NAN, |total| total as f64));
            self.0.insert(key, gauge);
        }
    }
}

/// Such as `retry.quorum.2m`. It leaves out the queue's name, which may be generated.
pub(super) fn location(queue: &str, delay_queue: &str) -> Label {
    label("location", delay_queue.trim_prefix(queue).trim_prefix('.'))
}
