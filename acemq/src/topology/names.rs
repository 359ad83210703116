//! Names shared by the AceMQ libraries.

use crate::{
    error::{Error, Result},
    retry::RetryPolicy,
    transport::check_queue_name,
};

/// The exchange through which a waiting message returns to its queue.
pub(crate) const RETRY_EXCHANGE: &str = "acemq.retry";

/// The exchange of dead-letter and parking queues.
pub(crate) const DEAD_LETTER_EXCHANGE: &str = "acemq.dlx";

/// Where a queue's failed messages are kept.
pub(crate) fn dead_letter_queue(queue: &str) -> String {
    format!("{queue}.dlq")
}

/// Where a queue's unreadable messages are kept.
pub(crate) fn parking_queue(queue: &str) -> String {
    format!("{queue}.parked")
}

/// Whether `queue` is a dead-letter or parking queue.
pub(crate) fn holds_failures(queue: &str) -> bool {
    queue.ends_with(".dlq") || queue.ends_with(".parked")
}

/// The classic delay queue with the same delay and target as the quorum delay queue `name`.
pub(crate) fn classic_fallback(name: &str) -> Option<String> {
    let (prefix, delay) = name.rsplit_once('.')?;
    let prefix = prefix.strip_suffix(".quorum")?;
    (!holds_failures(name)).then(|| format!("{prefix}.{delay}"))
}

/// Refuses a queue whose name is too long, or leaves no room for those that are made of it: its
/// failed messages would find nowhere to go.
pub(crate) fn check_names_of(queue: &str, policy: &RetryPolicy) -> Result<()> {
    check_queue_name("use", queue)?;
    let waiting = policy.rungs(queue).into_iter().map(|rung| rung.name);
    let mut made = [dead_letter_queue(queue), parking_queue(queue)].into_iter().chain(waiting);
    made.try_for_each(|name| {
        check_queue_name("declare", &name).map_err(|error| {
            let text = format!("{error}; shorten the queue name that it is derived from");
            Error::new(error.kind(), text).with_queue(name)
        })
    })
}
