//! A saga's worker as a part of its client: how it fares, and its end.

use tokio::time::{Instant, timeout_at};

use super::{
    SagaWorkerState,
    task::{Core, cut_off},
};
use crate::{
    connection::{ComponentKind, Condition, Part, Report},
    error::Result,
    transport::BoxFuture,
};

impl Part for Core {
    fn stop(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.closing.cancel();
            let mut states = self.state.subscribe();
            let stopped = states.wait_for(|state| *state == SagaWorkerState::Stopped);
            if timeout_at(deadline, stopped).await.is_err() {
                cut_off(&self.saga);
                self.cut_off.cancel();
            }
            Ok(())
        })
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
