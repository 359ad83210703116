//! The gauge of the messages that wait in each consumed queue.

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
