//! The handle of a running stream consumer.

use std::{fmt, sync::Arc};

use tokio::{sync::watch, time::Instant};

use super::{
    counters::StreamCounters,
    reader::Reader,
    status::{StreamGap, StreamStop},
};
use crate::{error::Result, handler::ConsumerState, runtime::Component as _};

/// A running stream consumer, returned by
/// [`StreamConsumerBuilder::start`](super::StreamConsumerBuilder::start).
///
/// Dropping it cancels running handlers at their next await without saving a checkpoint. Use
/// [`close`](Self::close) for a graceful shutdown.
#[must_use = "dropping a stream consumer stops it"]
pub struct StreamConsumer {
    pub(super) reader: Arc<Reader>,
}

impl StreamConsumer {
    /// The stream's name.
    #[must_use]
    pub fn stream(&self) -> &str {
        &self.reader.cx.queue
    }

    /// The current state. A consumer that stopped itself stays
    /// [`Halted`](crate::consume::ConsumerState::Halted) until it is closed.
    #[must_use]
    pub fn state(&self) -> ConsumerState {
        self.reader.cx.state.borrow().clone()
    }

    /// Watches the state.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<ConsumerState> {
        self.reader.cx.state.subscribe()
    }

    /// A snapshot of the counters.
    #[must_use]
    pub fn counters(&self) -> StreamCounters {
        self.reader.counters.read(self.reader.cx.counters.read())
    }

    /// The offset up to which every message was handled or skipped. Resuming at the next offset
    /// misses nothing, but may repeat work of concurrent handlers. Before the first message, this
    /// is the offset preceding the checkpoint or the resolved `Next` or `Last` position, and
    /// otherwise `None`.
    #[must_use]
    pub fn last_handled_offset(&self) -> Option<u64> {
        self.reader.progress.lock().handled()
    }

    /// Why the consumer halted, if it did. It remains available after [`close`](Self::close).
    #[must_use]
    pub fn stopped_by(&self) -> Option<StreamStop> {
        self.reader.stop.get().cloned()
    }

    /// The most recent gap in the offsets. One that retention has caused [halts](StreamStop::Gap) the
    /// consumer, unless it skips failures. It continues after any other gap, and its health is
    /// `Degraded` for ten minutes.
    ///
    /// Such a gap is harmless if clients of the stream protocol store their positions in the stream,
    /// because each stored position uses an offset. The broker also uses single offsets itself, so
    /// an unexplained gap of one is not reported.
    #[must_use]
    pub fn gap(&self) -> Option<StreamGap> {
        *self.reader.gap.lock()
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
        self.reader.shutdown(Instant::now() + self.reader.cx.client.options().drain_timeout).await
    }
}

impl Drop for StreamConsumer {
    fn drop(&mut self) {
        self.reader.cx.lifecycle.warn_if_running("consumer of stream", self.stream());
        self.reader.cx.lifecycle.stop();
    }
}

impl fmt::Debug for StreamConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamConsumer")
            .field("stream", &self.reader.cx.queue)
            .field("state", &self.state())
            .field("last_handled_offset", &self.last_handled_offset())
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
