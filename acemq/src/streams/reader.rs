//! The state of one stream consumer, shared by its task, its handlers and its handle.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

use super::{
    checkpoint::CheckpointLoss,
    counters::Counters,
    fence::Fence,
    filter::Filter,
    offset::StreamOffset,
    progress::Progress,
    saving::{Checkpoints, Save},
    status::{Shortfall, StreamGap, StreamStop},
};
use crate::{
    envelope::HeaderValue,
    error::{Error, ErrorKind, Result},
    handler::{BatchProcessor, HandlerContext, OnFailure, Processor, count},
    runtime::RecentFault,
    util::sync::Mutex,
};

/// The settings and the handler of a reader that takes batches.
pub(super) struct Batches {
    pub(super) size: u16,
    /// How long a free handler waits for its batch to fill.
    pub(super) wait: Duration,
    pub(super) processor: Arc<dyn BatchProcessor>,
}

pub(super) struct Reader {
    pub(super) cx: HandlerContext,
    pub(super) processor: Arc<dyn Processor>,
    pub(super) batches: Option<Batches>,
    pub(super) from: StreamOffset,
    pub(super) prefetch: u16,
    pub(super) concurrency: usize,
    pub(super) filter: Option<Filter>,
    pub(super) on_failure: OnFailure,
    pub(super) checkpoints: Option<Checkpoints>,
    pub(super) counters: Counters,
    pub(super) progress: Mutex<Progress>,
    /// Whether the stream was recreated, so that it is read from its beginning.
    pub(super) recreated: AtomicBool,
    pub(super) gap: Mutex<Option<StreamGap>>,
    pub(super) unexplained_gap: RecentFault,
    /// Set while the stream is known to end before the reader's position.
    pub(super) shortfall: Mutex<Option<Shortfall>>,
    pub(super) stop: OnceLock<StreamStop>,
}

impl Reader {
    /// The subscription argument that starts at `from`.
    pub(super) fn argument(&self, from: StreamOffset) -> Result<HeaderValue> {
        let stream = &*self.cx.queue;
        from.argument().map_err(|why| {
            Error::new(ErrorKind::Config, format!("cannot read stream \"{stream}\": {why}"))
                .with_queue(stream)
        })
    }

    /// The filter, if the broker may apply it. The offsets that the broker skips look like those that
    /// retention has removed, so a reader that halts at a gap must receive every message.
    pub(super) fn broker_filter(&self) -> Option<&Filter> {
        self.filter.as_ref().filter(|_| !self.on_failure.stops())
    }

    pub(super) fn fence(&self) -> Option<&Fence> {
        self.checkpoints.as_ref()?.fence.as_deref()
    }

    /// Positions the reader while no handler runs. If it has a store, `next` is the checkpoint there.
    pub(super) fn start_at(&self, next: u64, last_id: Option<String>) {
        *self.shortfall.lock() = None;
        let mut progress = self.progress.lock();
        *progress = Progress::at(next, last_id);
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.start_at(next);
        }
    }

    /// Records that a message is finished, and acknowledges it.
    pub(super) fn finish(&self, offset: u64, generation: u64, committed: bool) {
        if committed && let Some(fence) = self.fence() {
            fence.raise(offset.saturating_add(1));
        }
        let receipt = self.progress.lock().finish(offset, generation);
        if let Some((settler, tag)) = receipt {
            settler.ack(tag);
        }
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.finished(offset, committed);
        }
    }

    pub(super) fn add_gap(&self, gap: StreamGap) {
        count(&self.counters.gaps);
        *self.gap.lock() = Some(gap);
    }

    /// The offset to save as the checkpoint.
    pub(super) fn checkpoint(&self) -> Option<Save> {
        // The user may already have removed a stale checkpoint for the new stream.
        let is_stale = matches!(self.stop.get(), Some(StreamStop::MadeAnew { .. }));
        let progress = self.progress.lock();
        let next = progress.next().filter(|_| !is_stale)?;
        Some(Save { next, floor: self.fence().and_then(Fence::floor) })
    }

    pub(super) fn halt(&self, stop: StreamStop) {
        if self.stop.set(stop).is_ok() {
            self.cx.lifecycle.close_by(Instant::now() + self.cx.client.options().drain_timeout);
        }
    }

    /// Moves to the stored checkpoint while no handler runs. Without one the reader halts, because
    /// `forget` looks like a lost row, and starting over after it could repeat every effect.
    pub(super) fn go_back(&self, loss: CheckpointLoss) {
        let stream = &self.cx.queue;
        let reader = self.checkpoints.as_ref().map(|checkpoints| &*checkpoints.reader);
        let handled = self.progress.lock().handled();
        match loss {
            CheckpointLoss::WentBack(next) => {
                tracing::warn!(
                    %stream, reader, handled, next,
                    "the stream checkpoint has gone back, as after a database failover; resuming from it"
                );
                self.start_at(next, None);
            }
            CheckpointLoss::Missing => {
                tracing::error!(
                    %stream, reader, handled,
                    "the stream checkpoint was deleted or lost; stopping the consumer"
                );
                self.halt(StreamStop::CheckpointMissing { last_handled: handled });
            }
        }
    }

    /// Starts over in a recreated stream. A reader with a checkpoint halts instead, because the
    /// checkpoint refers to the deleted stream.
    pub(super) fn restart(&self) {
        *self.shortfall.lock() = None;
        let mut progress = self.progress.lock();
        let handled = progress.handled();
        let had_position = progress.resume().is_some();
        if let Some(checkpoints) = self.checkpoints.as_ref().filter(|_| had_position) {
            tracing::error!(
                stream = %self.cx.queue, reader = %checkpoints.reader, handled,
                "the stream was deleted and its checkpoint is stale; stopping the consumer"
            );
            return self.halt(StreamStop::MadeAnew { last_handled: handled });
        }
        if !self.recreated.swap(true, Ordering::AcqRel) || had_position {
            tracing::warn!(
                stream = %self.cx.queue, handled,
                "the stream was deleted; its replacement will be read from the beginning"
            );
        }
        progress.restart();
    }
}
