//! A saga's worker as a part of its client: how it fares, and its end.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{SagaWorkerState, task::Core};
use crate::{
    connection::{ComponentKind, Condition, Part, Report},
    error::{Error, ErrorKind, Result},
    transport::BoxFuture,
};

impl Core {
    /// Stops the worker, and cancels whatever is still running after `drain`.
    pub(super) async fn close(&self, drain: Duration) -> Result<()> {
        self.closing.cancel();
        let mut states = self.state.subscribe();
        let stopped = states.wait_for(|state| *state == SagaWorkerState::Stopped);
        if timeout(drain, stopped).await.is_err() {
            tracing::warn!(saga = %self.saga, "saga worker exceeded the drain timeout");
            self.cut_off.cancel();
        }
        if !self.cut_off.is_cancelled() {
            return Ok(());
        }
        let text = format!(
            "close the worker of saga \"{}\": the drain timeout expired; unfinished steps were \
             cancelled and will be rerun when their leases expire",
            self.saga
        );
        Err(Error::new(ErrorKind::Timeout, text))
    }
}

impl Part for Core {
    fn stop(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.close(deadline.saturating_duration_since(Instant::now())))
    }

    fn report(&self) -> Option<Report> {
        if self.closing.is_cancelled() {
            return None;
        }
        let condition = match &*self.state.borrow() {
            SagaWorkerState::Active | SagaWorkerState::Starting => Condition::Works(None),
            SagaWorkerState::Failing { reason } => Condition::HeldUp(format!(
                "the saga store is failing and instances are waiting: {reason}"
            )),
            SagaWorkerState::Stopped => Condition::Ended,
        };
        Some(Report::new(ComponentKind::SagaWorker, &self.saga, condition))
    }

    fn in_hand(&self) -> Option<String> {
        let runs = *self.state.borrow() != SagaWorkerState::Stopped;
        runs.then(|| format!("the worker of the saga \"{}\"", self.saga))
    }
}
