//! Ending a pass, and reporting what is in doubt.

use super::{EarlyEnd, Pass};
use crate::{
    error::{Error, ErrorKind, Result},
    replay::{keep::Keep, outcome::ReplayProgress, state::Core},
    util::counted,
};

impl Pass<'_> {
    /// Settles every delivered message, however the reading ended. If it ended for lack of
    /// messages, checks that it was complete.
    pub(super) async fn finish(mut self, read: Result<(), EarlyEnd>) -> Result<(), EarlyEnd> {
        let kept = self.keep_prefetched().await;
        let settled = self.settle().await.and(kept);
        let Core { settings, progress, .. } = self.core;
        let ReplayProgress { total, moved, .. } = *progress.borrow();
        let removed = if self.mode.removes() { moved } else { 0 };
        let must_be_complete = settings.requires_complete && self.wants_more();
        let in_doubt = self.in_doubt;
        let closed = self.pull.close().await;
        let doubled = self.republished.most_doubled(closed.is_ok());
        let queue = &*settings.from;
        let report = |error| with_doubled(with_doubt(error, queue, in_doubt), queue, doubled);
        let after = match (closed, read) {
            (Err(cause), _) if removed > 0 => {
                Err(report(unacknowledged(&settings.from, removed, cause)))?
            }
            (_, Err(EarlyEnd::Failed(error))) => Err(report(error))?,
            (closed, read) => {
                let after = settled.and(closed).map_err(report)?;
                read.map(|()| after)?
            }
        };
        if self.keep == Keep::Rotate && after.ready + removed > total {
            tracing::warn!(
                queue = &*settings.from,
                "messages arrived while the queue was read, and may now be ahead of older ones"
            );
        }
        if must_be_complete {
            self.coverage.check((&settings.from, self.source), (total, removed), after)?;
        }
        Ok(())
    }

    async fn keep_prefetched(&mut self) -> Result<()> {
        // Closing the reader requeues these too, in the same step as the others.
        if self.keep == Keep::Together {
            return Ok(());
        }
        self.pull.cancel().await?;
        while let Some(mut delivery) = self.pull.next().await? {
            if self.mark.take(&mut delivery) {
                self.keep_own_copy(delivery).await?;
            } else {
                self.keep(delivery).await?;
            }
        }
        Ok(())
    }
}

/// The error of a publish is about one message, whereas a whole window was in flight.
fn with_doubt(error: Error, queue: &str, in_doubt: u64) -> Error {
    if in_doubt == 0 {
        return error;
    }
    let doubt = format!(
        "that leaves {} in doubt: possibly delivered, but not counted as replayed and still in \
         {queue:?}",
        counted(in_doubt, "message")
    );
    error.with_advice(&doubt).maybe_published(true)
}

fn with_doubled(error: Error, queue: &str, doubled: u64) -> Error {
    if doubled == 0 {
        return error;
    }
    let messages = counted(doubled, "message");
    error.with_advice(&format!("up to {messages} that stayed may now be in {queue:?} twice"))
}

fn unacknowledged(queue: &str, moved: u64, cause: Error) -> Error {
    let text = format!(
        "cannot read queue {queue:?}: the broker did not confirm the acknowledgements; up to {} \
         counted as replayed or discarded may still be in it ({cause})",
        counted(moved, "message")
    );
    Error::new(ErrorKind::Lost, text).with_queue(queue).with_quoted_source(cause)
}
