//! Detecting queues on which a peek has side effects.

use std::{fmt, time::Duration};

use crate::{
    error::{Error, Result},
    topology::{Queue, RETRY_EXCHANGE, differences},
    transport::{Link, QueueType},
};

/// The longest non-ASCII queue name, in bytes, with which a refused declaration fits a reply.
/// RabbitMQ 4.2 closes the connection if it has to truncate a non-ASCII one.
const UNTRUNCATED_NAME: usize = 64;

/// A risk of peeking at a queue. Returned by [`Peek::hazard`](super::Peek::hazard).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeekHazard {
    /// An auto-delete queue. If the peek is its last consumer, it is deleted with its messages.
    AutoDelete,
    /// A quorum queue, which counts every requeue against its delivery limit (20 by default from
    /// RabbitMQ 4.0). [`Peek`](super::Peek) describes which ones it reads.
    Quorum,
    /// A stream, which requires a stream consumer.
    Stream,
    /// The broker did not report the type, as happens for names over about 150 bytes.
    UnknownType,
}

impl fmt::Display for PeekHazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AutoDelete => "it is an auto-delete queue, which is deleted after it was read",
            Self::Quorum => {
                "it is a quorum queue, which counts each read against its delivery limit and drops \
                 messages that are over it"
            }
            Self::Stream => "it is a stream, which only a stream consumer reads",
            Self::UnknownType => {
                "it may be a quorum queue, which drops messages that are read often"
            }
        })
    }
}

pub(super) async fn of(link: &dyn Link, queue: &str) -> Result<Option<PeekHazard>> {
    Ok(match link.queue_type(queue).await? {
        Some(QueueType::Classic) => {
            let is_auto_delete = is_auto_delete(link, queue).await? == Some(true);
            is_auto_delete.then_some(PeekHazard::AutoDelete)
        }
        Some(QueueType::Quorum) => Some(PeekHazard::Quorum),
        Some(QueueType::Stream) => Some(PeekHazard::Stream),
        None => Some(PeekHazard::UnknownType),
    })
}

/// Whether an existing classic queue is an auto-delete queue, if the broker reveals it.
pub(super) async fn is_auto_delete(link: &dyn Link, queue: &str) -> Result<Option<bool>> {
    if !can_probe(queue) {
        return Ok(None);
    }
    let mut probe = Queue::new(queue).classic().spec;
    loop {
        let Err(error) = link.declare_queue(&probe).await else { return Ok(Some(false)) };
        // The broker compares `durable`, then `auto_delete`, then the arguments.
        match error.conflict().map(|conflict| &*conflict.argument) {
            Some("durable") if probe.durable => probe.durable = false,
            Some(argument) => return Ok(Some(argument == "auto_delete")),
            None if error.is_transient() => return Err(error),
            None => return Ok(None),
        }
    }
}

/// Whether the messages of an existing queue expire into `home`, if the broker reveals it.
pub(super) async fn expires_into(
    link: &dyn Link,
    queue: &str,
    (home, delay): (&str, Duration),
    is_classic: bool,
) -> Result<Option<bool>> {
    if !queue.is_ascii() {
        return Ok(None);
    }
    // For the usual delay queue this succeeds, so the broker logs no error.
    let probe = Queue::waiting(queue, delay, (RETRY_EXCHANGE, home), !is_classic).spec;
    match link.declare_queue(&probe).await {
        Ok(_) => return Ok(Some(true)),
        Err(error) if error.is_transient() => return Err(error),
        Err(error) if error.conflict().is_none() => return Ok(None),
        Err(_) => {}
    }
    let differences = differences(link, probe, |_| false).await?;
    let mut conflicts = differences.iter().filter_map(Error::conflict);
    Ok(Some(!conflicts.any(|conflict| match &*conflict.argument {
        "x-message-ttl" => conflict.existing == "none",
        argument => matches!(argument, "auto_delete" | "x-dead-letter-routing-key"),
    })))
}

/// The `x-delivery-limit` argument of an existing quorum queue.
pub(super) async fn delivery_limit(link: &dyn Link, queue: &str) -> Result<Option<u32>> {
    let limit = existing_value(link, Queue::new(queue), "x-delivery-limit").await?;
    Ok(limit.and_then(|limit| limit.parse().ok()))
}

/// Whether an existing classic queue delivers by priority.
pub(super) async fn has_max_priority(link: &dyn Link, queue: &str) -> Result<bool> {
    Ok(existing_value(link, Queue::new(queue).classic(), "x-max-priority").await?.is_some())
}

/// Whether an existing queue has a single active consumer, if the broker reveals it.
pub(super) async fn single_active_consumer(link: &dyn Link, queue: &str) -> Result<Option<bool>> {
    // Only a conflict is evidence, because a declaration can also be refused.
    for probe in [Queue::new(queue).single_active_consumer(), Queue::new(queue)] {
        if let Some(value) = existing_value(link, probe, "x-single-active-consumer").await? {
            return Ok(Some(value == "true"));
        }
    }
    Ok(None)
}

/// The existing queue's value of `property`, if it differs from that of `queue`.
async fn existing_value(link: &dyn Link, queue: Queue, property: &str) -> Result<Option<String>> {
    if !can_probe(&queue.spec.name) {
        return Ok(None);
    }
    let differences = differences(link, queue.spec, |found| found == property).await?;
    let mut conflicts = differences.iter().filter_map(Error::conflict);
    Ok(conflicts
        .find(|conflict| conflict.argument == property)
        .map(|conflict| conflict.existing.clone()))
}

fn can_probe(queue: &str) -> bool {
    queue.is_ascii() || queue.len() <= UNTRUNCATED_NAME
}
