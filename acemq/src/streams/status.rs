//! Halt reasons and gaps of a stream consumer.

use std::fmt;

use crate::handler::ConsumerState;

/// Why a stream consumer halted. Returned by
/// [`StreamConsumer::stopped_by`](super::StreamConsumer::stopped_by).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamStop {
    /// A message failed and the [`OnFailure`](crate::consume::OnFailure) policy is to stop. A consumer
    /// started at this offset receives the message again.
    #[non_exhaustive]
    Failed {
        /// The message's offset.
        offset: u64,
        /// The message id.
        message_id: String,
        /// The number of attempts.
        attempts: u32,
        /// The last attempt's error.
        reason: String,
    },
    /// Retention removed messages before the reader had them. It has handled everything before the gap.
    /// To accept the loss, start it once with [`OnFailure::skip`](crate::consume::OnFailure::skip).
    Gap(StreamGap),
    /// The stream was deleted, so the checkpoint is stale. Call
    /// [`StreamCheckpointStore::forget`](super::StreamCheckpointStore::forget) before consuming a
    /// new stream with the same name.
    #[non_exhaustive]
    MadeAnew {
        /// The last offset handled in the deleted stream, if any.
        last_handled: Option<u64>,
    },
    /// A transactional reader's checkpoint was deleted, or lost in a failover, while it ran. A new
    /// consumer starts at [`from`](super::StreamConsumerBuilder::from), so first make the handler's
    /// tables match that position.
    #[non_exhaustive]
    CheckpointMissing {
        /// The last offset that the reader had handled or skipped, if any.
        last_handled: Option<u64>,
    },
}

impl StreamStop {
    pub(super) fn state(&self) -> ConsumerState {
        let (message_id, attempts) = match self {
            Self::Failed { message_id, attempts, .. } => (message_id.clone(), *attempts),
            Self::Gap(_) | Self::MadeAnew { .. } | Self::CheckpointMissing { .. } => {
                (String::new(), 0)
            }
        };
        ConsumerState::Halted { message_id, attempts, reason: self.to_string() }
    }
}

impl fmt::Display for StreamStop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed { offset, reason, .. } => {
                write!(f, "the message at offset {offset} failed: {reason}")
            }
            Self::Gap(StreamGap { expected, oldest }) => write!(
                f,
                "retention removed offsets {expected} to {} before they were read; to continue \
                 without them, start the reader once with `OnFailure::skip()`",
                oldest.saturating_sub(1)
            ),
            Self::MadeAnew { last_handled } => {
                f.write_str("the stream was deleted; the reader's checkpoint ")?;
                if let Some(last) = last_handled {
                    write!(f, "after offset {last} ")?;
                }
                f.write_str("is stale; remove it with `forget` to consume a recreated stream")
            }
            Self::CheckpointMissing { .. } => f.write_str(
                "the reader's checkpoint was deleted or lost; check that the handler's tables match \
                 the reader's `from` position, and restart it",
            ),
        }
    }
}

/// A range of offsets that were not delivered, usually because retention removed them. Returned by
/// [`StreamConsumer::gap`](super::StreamConsumer::gap).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamGap {
    /// The first missing offset.
    pub expected: u64,
    /// The first offset after the gap.
    pub oldest: u64,
}

/// A stream that ends before the reader's known message. It was recreated, or its replica is catching
/// up. While it grows, the two look the same, so the text gives no advice.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shortfall {
    /// The offset after the stream's newest message.
    pub(super) end: u64,
    pub(super) anchor: u64,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (newest, anchor) = (self.end.saturating_sub(1), self.anchor);
        write!(f, "the stream ends at offset {newest}, before this reader's offset {anchor}")
    }
}
