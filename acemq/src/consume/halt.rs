//! The failure that holds up an ordering key or a partition, and how it is reported.

use std::{sync::Arc, time::Duration};

use crate::{handler::ConsumerState, runtime::Condition, telemetry::Gauged, util::counted};

#[derive(Debug)]
pub(super) struct Halt {
    /// The key of its lane.
    pub(super) key: Arc<str>,
    pub(super) message_id: String,
    pub(super) attempts: u32,
    pub(super) reason: String,
    /// The delay before the next attempt; `None` if the application has to resume it.
    pub(super) backoff: Option<Duration>,
    /// The requeues that a quorum queue has counted against its delivery limit.
    pub(super) requeues: i64,
    /// Raises the halted gauge until dropped.
    pub(super) _gauged: Gauged,
}

impl Halt {
    pub(super) fn state(&self) -> ConsumerState {
        ConsumerState::Halted {
            message_id: self.message_id.clone(),
            attempts: self.attempts,
            reason: self.reason.clone(),
        }
    }

    /// The consumer's health. `subject` states what has halted.
    pub(super) fn condition(&self, subject: &str) -> Condition {
        let Self { message_id, reason, .. } = self;
        let times = counted(self.attempts, "time");
        let next = if self.backoff.is_some() { " and is being retried" } else { "" };
        let risk = self.delivery_limit_risk();
        Condition::Degraded(format!(
            "{subject}: message {message_id} failed {times}{next}: {reason}{risk}"
        ))
    }

    pub(super) fn log(&self, queue: &str, is_ordered: bool) {
        let Self { message_id, attempts, reason, .. } = self;
        let key = is_ordered.then_some(&*self.key);
        let waiting = if is_ordered { "its key or partition" } else { "it" };
        let risk = self.delivery_limit_risk();
        match self.backoff {
            None => tracing::warn!(
                %queue, key, message_id, attempts, reason,
                "a message failed; its key or partition is halted until resumed{risk}"
            ),
            Some(_) if *attempts == 1 => tracing::warn!(
                %queue, key, message_id, reason,
                "a message failed; {waiting} waits until a retry succeeds{risk}"
            ),
            Some(delay) => tracing::info!(
                %queue, key, message_id, attempts, reason, ?delay,
                "a message failed; retrying in place"
            ),
        }
    }

    /// The limit itself is unknown here, because AMQP does not reveal policies.
    fn delivery_limit_risk(&self) -> String {
        if self.requeues == 0 {
            return String::new();
        }
        format!(
            "; it was requeued {}, and if its queue has a delivery limit, the broker skips it at \
             that limit (check with `acemq doctor`)",
            counted(self.requeues, "time")
        )
    }
}
