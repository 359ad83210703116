//! Detecting queues on which a peek has side effects.

use std::fmt;

use crate::{
    error::{Error, Result},
    topology::{Queue, differences},
    transport::{Link, QueueType},
};

/// A risk of peeking at a queue. Returned by [`Peek::hazard`](super::Peek::hazard).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeekHazard {
    /// An auto-delete queue. If the peek is its last consumer, it is deleted with its messages.
    AutoDelete,
    /// A quorum queue, which counts every requeue against its delivery limit (20 by default from
    /// RabbitMQ 4.0). [`Peek`](super::Peek) describes how it stays clear of that limit.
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
            let declared = existing_value(link, Queue::new(queue).classic(), "auto_delete").await?;
            declared.map(|_| PeekHazard::AutoDelete)
        }
        Some(QueueType::Quorum) => Some(PeekHazard::Quorum),
        Some(QueueType::Stream) => Some(PeekHazard::Stream),
        None => Some(PeekHazard::UnknownType),
    })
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
    // The broker compares `durable`, then `auto_delete`, then the arguments.
    let is_last =
        |found: &str| found == property || property == "auto_delete" && found != "durable";
    let differences = differences(link, queue.spec, is_last).await?;
    let mut conflicts = differences.iter().filter_map(Error::conflict);
    Ok(conflicts
        .find(|conflict| conflict.argument == property)
        .map(|conflict| conflict.existing.clone()))
}
