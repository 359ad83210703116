//! The failure or snooze that holds up an ordering key or a partition, and how it is reported.

use std::sync::Arc;

use crate::{
    handler::{ConsumerState, Hold},
    runtime::Condition,
    telemetry::Gauged,
    util::counted,
};

/// An ordering key that halted after a failure. Returned by
/// [`Consumer::halted`](crate::Consumer::halted).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HaltedKey {
    /// The key. An unordered consumer generates one for each message that it holds.
    pub key: String,
    /// The id of the failed message.
    pub message_id: String,
    /// The number of attempts made.
    pub attempts: u32,
    /// The error of the last attempt.
    pub reason: String,
    /// The number of messages held for the key, including the failed one.
    pub held: usize,
}

#[derive(Debug)]
pub(crate) struct Halt {
    /// The key of its lane.
    pub(crate) key: Arc<str>,
    /// Whether that is an ordering key. An unordered delivery gets a lane of its own.
    pub(crate) is_ordered: bool,
    pub(crate) message_id: String,
    pub(crate) attempts: u32,
    pub(crate) reason: String,
    pub(crate) hold: Hold,
    /// The requeues that a quorum queue has counted against its delivery limit.
    pub(crate) requeues: i64,
    /// Raises the halted gauge until dropped. A snooze has none.
    pub(crate) _gauged: Option<Gauged>,
}

impl Halt {
    pub(crate) fn state(&self) -> ConsumerState {
        ConsumerState::Halted {
            message_id: self.message_id.clone(),
            attempts: self.attempts,
            reason: self.reason.clone(),
        }
    }

    /// The consumer's health. `subject` states what has halted.
    pub(crate) fn condition(&self, subject: &str) -> Condition {
        let Self { message_id, reason, .. } = self;
        let times = counted(self.attempts, "time");
        let next = if self.hold.delay().is_some() { " and is being retried" } else { "" };
        let risk = self.delivery_limit_risk();
        Condition::Degraded(format!(
            "{subject}: message {message_id} failed {times}{next}: {reason}{risk}"
        ))
    }

    pub(super) fn log(&self, queue: &str) {
        let Self { is_ordered, message_id, attempts, reason, .. } = self;
        let key = is_ordered.then_some(&*self.key);
        let waiting = if *is_ordered { "its key or partition" } else { "it" };
        let risk = self.delivery_limit_risk();
        match self.hold {
            Hold::Snooze(delay) => {
                tracing::debug!(%queue, key, message_id, reason, ?delay, "a message is snoozed");
            }
            Hold::UntilResumed => tracing::warn!(
                %queue, key, message_id, attempts, reason,
                "a message failed; its key or partition is halted until resumed{risk}"
            ),
            Hold::Backoff(_) if *attempts == 1 => tracing::warn!(
                %queue, key, message_id, reason,
                "a message failed; {waiting} waits until a retry succeeds{risk}"
            ),
            Hold::Backoff(delay) | Hold::Deferral(delay) => tracing::info!(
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
