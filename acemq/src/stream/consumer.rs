//! The handle of a running consumer of a stream.

use std::{fmt, sync::Arc};

use tokio::{sync::watch, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use super::{StreamCounters, runtime::Core};
use crate::{connection::Part as _, consume::ConsumerState, error::Result};

/// Why a stream consumer halted. Returned by [`StreamConsumer::stopped_by`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamStop {
    /// A message failed and the [`OnFailure`](crate::OnFailure) policy is to stop. A consumer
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
    /// The stream was deleted, so the checkpoint is stale. Call
    /// [`StreamCheckpointStore::forget`](super::StreamCheckpointStore::forget) before consuming a
    /// new stream with the same name.
    #[non_exhaustive]
    MadeAnew {
        /// The last offset handled in the deleted stream, if any.
        last_handled: Option<u64>,
    },
}

impl StreamStop {
    pub(super) fn state(&self) -> ConsumerState {
        let (message_id, attempts) = match self {
            Self::Failed { message_id, attempts, .. } => (message_id.clone(), *attempts),
            Self::MadeAnew { .. } => (String::new(), 0),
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
            Self::MadeAnew { last_handled } => {
                f.write_str("the stream was deleted; the reader's checkpoint ")?;
                if let Some(last) = last_handled {
                    write!(f, "after offset {last} ")?;
                }
                f.write_str("is stale; remove it with `forget` to consume a recreated stream")
            }
        }
    }
}

/// A range of messages removed by retention before they were consumed. Returned by
/// [`StreamConsumer::gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamGap {
    /// The first missing offset.
    pub expected: u64,
    /// The oldest offset still available.
    pub oldest: u64,
}

/// A running stream consumer, returned by
/// [`StreamConsumerBuilder::start`](super::StreamConsumerBuilder::start).
///
/// Dropping it cancels running handlers at their next await without saving a checkpoint. Use
/// [`close`](Self::close) for a graceful shutdown.
#[must_use = "dropping a stream consumer stops it"]
pub struct StreamConsumer {
    core: Arc<Core>,
    _task: AbortOnDropHandle<()>,
}

impl StreamConsumer {
    pub(super) fn new(core: Arc<Core>, task: AbortOnDropHandle<()>) -> Self {
        Self { core, _task: task }
    }

    /// The stream's name.
    #[must_use]
    pub fn stream(&self) -> &str {
        &self.core.stream
    }

    /// The current state. A consumer that stopped itself stays
    /// [`Halted`](crate::ConsumerState::Halted) until it is closed.
    #[must_use]
    pub fn state(&self) -> ConsumerState {
        self.core.state.borrow().clone()
    }

    /// Watches the state.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<ConsumerState> {
        self.core.state.subscribe()
    }

    /// A snapshot of the counters.
    #[must_use]
    pub fn counters(&self) -> StreamCounters {
        self.core.counters.read()
    }

    /// The offset up to which every message was handled or skipped. Resuming at the next offset
    /// misses nothing, but may repeat work of concurrent handlers. Before the first message, this
    /// is the offset preceding the checkpoint or the resolved `Next` or `Last` position, and
    /// otherwise `None`.
    #[must_use]
    pub fn last_handled_offset(&self) -> Option<u64> {
        self.core.progress().handled()
    }

    /// Why the consumer halted, if it did.
    #[must_use]
    pub fn stopped_by(&self) -> Option<StreamStop> {
        self.core.stop.get().cloned()
    }

    /// The most recent gap caused by age or size retention. The consumer logs each gap and
    /// continues with the oldest available message.
    #[must_use]
    pub fn gap(&self) -> Option<StreamGap> {
        *self.core.gap()
    }

    /// Stops consuming, waits for running handlers up to the client's drain timeout, and saves the
    /// checkpoint. A second call waits for the first and returns the same result.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`](crate::ErrorKind::Timeout) if handlers or the final save exceeded
    /// the drain timeout, or the store's error if that save failed. The consumer is closed even on
    /// error, and the next one resumes at the last saved checkpoint.
    ///
    /// # Cancellation
    /// Shutdown continues if the future is dropped.
    pub async fn close(&self) -> Result<()> {
        self.core.stop(Instant::now() + self.core.client.options().drain_timeout).await
    }
}

impl Drop for StreamConsumer {
    fn drop(&mut self) {
        self.core.abort.cancel();
        self.core.closing.cancel();
        // Whoever waits for the end, such as the client's close, need not wait for this task.
        self.core.stranded.send_if_modified(|stranded| {
            let first = stranded.is_none();
            if first {
                *stranded = Some(0);
            }
            first
        });
    }
}

impl fmt::Debug for StreamConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamConsumer")
            .field("stream", &self.core.stream)
            .field("state", &self.state())
            .field("last_handled_offset", &self.last_handled_offset())
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
