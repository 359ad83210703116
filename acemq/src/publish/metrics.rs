//! The metrics and span of one publish.

use tokio::time::Instant;

use crate::{
    error::Error,
    telemetry::{MessageSpan, PublishMeter, PublishOutcome},
};

/// Records the publish on drop, so that a cancelled one counts as failed.
pub(super) struct PublishMetrics {
    started: Instant,
    pub(super) meter: PublishMeter,
    pub(super) span: MessageSpan,
    outcome: PublishOutcome,
}

impl PublishMetrics {
    pub(super) fn new(meter: PublishMeter) -> Self {
        Self {
            started: Instant::now(),
            meter,
            span: MessageSpan::none(),
            outcome: PublishOutcome::Failed,
        }
    }

    pub(super) fn sent(&mut self, confirmed: bool) {
        self.outcome =
            if confirmed { PublishOutcome::Confirmed } else { PublishOutcome::Published };
        self.span.end(self.outcome, None);
    }

    pub(super) fn failed(&mut self, error: Error) -> Error {
        tracing::debug!(%error, "publish failed");
        self.outcome = PublishOutcome::of(&error);
        self.span.end_publish(Some(&error));
        error
    }
}

impl Drop for PublishMetrics {
    fn drop(&mut self) {
        self.meter.record(self.outcome, self.started.elapsed());
    }
}
