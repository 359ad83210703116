//! A queue's role and effective settings, as far as the management API shows them.

use acemq::{
    HeaderValue,
    management::QueueDetails,
    topology::{QueueFacts, names::dead_letter_queue},
};

use crate::commands::dlq::home_of;

/// The queue that all of the scheduler's delay queues lead to.
pub(super) const SCHEDULE_DUE: &str = "acemq.schedule.due";

/// The exchange of acemq's dead-letter and parking queues.
pub(super) const DEAD_LETTER_EXCHANGE: &str = "acemq.dlx";

/// The declared argument for a setting, which is named as in a policy.
pub(super) fn argument<'a>(queue: &'a QueueDetails, setting: &str) -> Option<&'a HeaderValue> {
    queue.arguments.get(&format!("x-{setting}"))
}

/// The argument, or else the value from a policy or operator policy.
pub(super) fn value<'a>(queue: &'a QueueDetails, setting: &str) -> Option<&'a HeaderValue> {
    argument(queue, setting).or_else(|| queue.effective_policy.get(setting))
}

/// The dead-letter exchange that the queue was declared with.
pub(super) fn dead_letter_exchange(queue: &QueueDetails) -> Option<&str> {
    argument(queue, "dead-letter-exchange")?.as_str()
}

/// Whether the queue was declared to dead-letter to its `.dlq`, as `Queue::dead_letters` does.
pub(super) fn has_dead_letter_queue(queue: &QueueDetails) -> bool {
    let key = argument(queue, "dead-letter-routing-key").and_then(HeaderValue::as_str);
    dead_letter_exchange(queue) == Some(DEAD_LETTER_EXCHANGE)
        && key == Some(&dead_letter_queue(&queue.name))
}

/// For a delay queue of retries or scheduled messages, the queue that it leads to.
pub(crate) fn delay_target(queue: &QueueDetails) -> Option<&str> {
    let name = &queue.name;
    let is_delay_queue = (name.contains(".retry.") || name.starts_with("acemq.schedule."))
        && argument(queue, "message-ttl").is_some()
        && home_of(name).is_none();
    value(queue, "dead-letter-routing-key")?.as_str().filter(|_| is_delay_queue)
}

/// Whether the queue is set to keep an expired message until its target confirms it.
pub(super) fn is_at_least_once(queue: &QueueDetails) -> bool {
    let strategy = value(queue, "dead-letter-strategy").and_then(HeaderValue::as_str);
    queue.kind == "quorum" && strategy == Some("at-least-once")
}

/// Whether a full queue rejects new messages instead of dropping old ones.
pub(super) fn rejects_overflow(queue: &QueueDetails) -> bool {
    let overflow = value(queue, "overflow");
    if queue.kind == "quorum" {
        // Here the policy overrides the argument, and reject-publish-dlx acts as drop-head.
        let overflow = queue.effective_policy.get("overflow").or(overflow);
        return overflow.and_then(HeaderValue::as_str) == Some("reject-publish");
    }
    overflow
        .and_then(HeaderValue::as_str)
        .is_some_and(|overflow| overflow.starts_with("reject-publish"))
}

/// The delivery limit in effect on that broker version, if a message can reach it and the user can avoid it.
///
/// Other languages declare the scheduler's queues too, so those cannot have an argument that lifts the
/// default. acemq's consumers and readers stay below it.
pub(super) fn delivery_limit(queue: &QueueDetails, version: &str) -> Option<i64> {
    let is_schedulers = home_of(&queue.name).unwrap_or(&queue.name) == SCHEDULE_DUE;
    let is_unavoidable = is_schedulers && value(queue, "delivery-limit").is_none();
    QueueFacts::reported(queue, version).delivery_limit().filter(|_| !is_unavoidable)
}
