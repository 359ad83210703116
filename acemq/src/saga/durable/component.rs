//! Health reporting and shutdown of a saga worker.

use tokio::time::Instant;

use super::{
    SagaWorkerState,
    task::{Core, NAMED},
};
use crate::{
    error::{Error, ErrorKind, Result},
    runtime::{Component, ComponentKind, Condition, Report},
    util::{BoxFuture, counted},
};

impl Component for Core {
    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.lifecycle.shutdown(deadline).await;
            if !self.lifecycle.has_timed_out() {
                return Ok(());
            }
            let text = format!(
                "close the worker of saga \"{}\": the drain timeout expired; unfinished steps were \
                 cancelled and will be rerun when their leases expire",
                self.saga
            );
            Err(Error::new(ErrorKind::Timeout, text))
        })
    }

    fn report(&self) -> Option<Report> {
        if self.lifecycle.is_closing() {
            return None;
        }
        let condition = match &*self.state.borrow() {
            SagaWorkerState::Active | SagaWorkerState::Starting => {
                self.stranded().unwrap_or(Condition::Up(None))
            }
            SagaWorkerState::Failing { reason } => Condition::Degraded(format!(
                "the saga store is failing and instances are waiting: {reason}"
            )),
            SagaWorkerState::Stopped => Condition::Exited,
        };
        Some(Report::new(ComponentKind::SagaWorker, &self.saga, condition))
    }

    fn in_flight(&self) -> Option<String> {
        let runs = *self.state.borrow() != SagaWorkerState::Stopped;
        runs.then(|| format!("the worker of the saga \"{}\"", self.saga))
    }
}

impl Core {
    /// Reports the unfinished instances that this worker cannot resume.
    fn stranded(&self) -> Option<Condition> {
        let count = self.counts.read().other_steps;
        let at_least = if count == NAMED as u64 { "at least " } else { "" };
        (count > 0).then(|| {
            Condition::Degraded(format!(
                "cannot resume {at_least}{} started with different steps; run a worker with the \
                 original steps, or use `acemq saga resolve --abandon`",
                counted(count, "instance")
            ))
        })
    }
}
