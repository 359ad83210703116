//! The gauge of the messages that wait in each consumed queue.

use std::{collections::HashMap, sync::Arc};

use metrics::{Key, Label};

use super::{Meters, names::CONSUME_BACKLOG, recorder::set};

/// One client's backlogs by label. An unknown one is NaN, because a recorder keeps the last value.
#[derive(Default)]
pub(crate) struct BacklogGauges(HashMap<Label, Option<u64>>);

impl BacklogGauges {
    /// Replaces the previous sample. Queues that share a label add up their known counts.
    pub(crate) fn set(&mut self, meters: &Meters, backlogs: Vec<(Arc<str>, Option<u64>)>) {
        self.0.values_mut().for_each(|total| *total = None);
        for (queue, backlog) in backlogs {
            let total = self.0.entry(meters.of_queue(&queue).queue.clone()).or_default();
            if let Some(backlog) = backlog {
                *total.get_or_insert(0) += backlog;
            }
        }
        for (label, total) in &self.0 {
            report(label, *total);
        }
        // Another client of this process may still report a queue that this one has left.
        self.0.retain(|_, total| total.is_some());
    }
}

impl Drop for BacklogGauges {
    fn drop(&mut self) {
        self.0.keys().for_each(|label| report(label, None));
    }
}

fn report(queue: &Label, backlog: Option<u64>) {
    let key = Key::from_parts(CONSUME_BACKLOG, vec![queue.clone()]);
    set(&key, backlog.map_or(f64::NAN, |backlog| backlog as f64));
}
