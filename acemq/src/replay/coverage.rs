//! Whether a pass has read every message that was in its queue at the start.
//!
//! AMQP reports only a queue's ready messages and consumers. A pass is complete if it was the only
//! consumer, read as many messages as were ready, and no later message can have taken the place of
//! one of them.

use super::safety::Source;
use crate::{
    error::{Error, ErrorKind, Result},
    transport::Delivery,
};

/// The messages that a pass has read, not counting its own copies.
#[derive(Default)]
pub(super) struct Coverage {
    read: u64,
    first_priority: Option<u8>,
    /// Whether a message that was read could have overtaken another.
    has_priorities: bool,
}

/// The state of the queue after a pass.
#[derive(Default)]
pub(super) struct Aftermath {
    pub(super) ready: u64,
    pub(super) has_other_consumer: bool,
}

impl Coverage {
    /// Counts a message and returns its position.
    pub(super) fn add(&mut self, delivery: &Delivery) -> u64 {
        let priority = delivery.properties.priority;
        if self.read == 0 {
            self.first_priority = priority;
        }
        // RabbitMQ 4.3 ranks a missing priority above 0.
        self.has_priorities |= priority > Some(0) || priority != self.first_priority;
        self.read += 1;
        self.read
    }

    /// Fails unless the pass has read all `total` messages, of which it removed `removed`.
    pub(super) fn check(
        &self,
        (queue, source): (&str, Source),
        (total, removed): (u64, u64),
        after: Aftermath,
    ) -> Result<()> {
        if after.has_other_consumer {
            return Err(other_reader(queue));
        }
        // A message that leaves a delay queue meanwhile no longer waits, and none overtakes another.
        if source.is_delay_queue {
            return Ok(());
        }
        if self.read < total {
            let missing = total - self.read;
            let why = format!("{missing} of {total} expired or went to another reader; try again");
            return Err(incomplete(queue, &why));
        }
        if self.has_priorities && source.has_priorities && after.ready + removed > total {
            let why = "new messages arrived, and their priority may have put them ahead of older \
                       ones; try again while none arrive";
            return Err(incomplete(queue, why));
        }
        Ok(())
    }
}

pub(super) fn other_reader(queue: &str) -> Error {
    incomplete(queue, "another reader is consuming it; try again when that reader has finished")
}

pub(super) fn incomplete(queue: &str, why: &str) -> Error {
    let text = format!("cannot read all messages of queue {queue:?}: {why}");
    Error::new(ErrorKind::Incomplete, text).with_queue(queue)
}
