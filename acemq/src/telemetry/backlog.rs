//! The gauge of the messages that wait in each consumed queue.
//!
//! With a recorder, a client samples each queue that it consumes every 15 seconds, also on standby
//! and while paused. A sample is one passive declare, and the queues take turns. It uses a spare
//! channel, so that a refusal does not affect the consumer. If several clients of a process consume
//! one queue, the highest count is reported.
//!
//! The gauge is NaN in these cases:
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

use super::{Meters, names::CONSUME_BACKLOG, shared::SharedGauge};

/// One client's backlogs by label. An unknown one is NaN, because a recorder keeps the last value.
#[derive(Default)]
pub(crate) struct BacklogGauges(HashMap<Label, SharedGauge>);

impl BacklogGauges {
    /// Replaces the previous sample. Queues that share a label add up their known counts.
    pub(crate) fn set(&mut self, meters: &Meters, backlogs: Vec<(Arc<str>, Option<u64>)>) {
        let mut totals = HashMap::<Label, Option<u64>>::new();
        for (queue, backlog) in backlogs {
            let total = totals.entry(meters.of_queue(&queue).queue.clone()).or_default();
            if let Some(backlog) = backlog {
                *total.get_or_insert(0) += backlog;
            }
        }
        let mut previous = mem::take(&mut self.0);
        for (label, total) in totals {
            let gauge = previous.remove(&label).unwrap_or_else(|| {
                SharedGauge::highest(Key::from_parts(CONSUME_BACKLOG, vec![label.clone()]))
            });
            gauge.set(total.map_or(f64::NAN, |total| total as f64));
            self.0.insert(label, gauge);
        }
    }
}
