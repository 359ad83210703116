//! The side effects that a peek can have.

use std::fmt;

use crate::{topology::QueueFacts, transport::QueueType};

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
    /// The broker did not report the type, as happens before RabbitMQ 4 for names over about 150 bytes.
    UnknownType,
}

impl fmt::Display for PeekHazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AutoDelete => "it is an auto-delete queue, which is deleted after it was read",
            Self::Quorum => {
                "it is a quorum queue, where a read counts towards the delivery limit and can change \
                 the order"
            }
            Self::Stream => "it is a stream, which only a stream consumer reads",
            Self::UnknownType => {
                "it may be a quorum queue, where a read counts towards the delivery limit"
            }
        })
    }
}

impl PeekHazard {
    pub(super) fn of(queue: &QueueFacts) -> Option<Self> {
        match queue.kind() {
            Some(QueueType::Classic) => {
                (queue.is_auto_delete() == Some(true)).then_some(Self::AutoDelete)
            }
            Some(QueueType::Quorum) => Some(Self::Quorum),
            Some(QueueType::Stream) => Some(Self::Stream),
            None => Some(Self::UnknownType),
        }
    }
}
