//! The handle of a running pipeline.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use super::{
    encoder::{Encoder, Erased},
    plan::Plan,
    send::SendRun,
    step::PipelineStep,
};
use crate::{
    error::{Error, ErrorKind, Result},
    publish::{MakeRecord, Publisher},
};

/// A snapshot of this process's counters, from [`Pipeline::counters`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PipelineCounters {
    /// Runs that were sent into the pipeline.
    pub entered: u64,
    /// Runs that completed their route.
    pub completed: u64,
    /// Runs that a step ended early.
    pub ended_early: u64,
    /// Unacknowledged messages across all steps.
    pub in_flight: u64,
}

/// A running pipeline with input type `In`. Created by
/// [`Pipeline::builder`].
///
/// Dropping it stops all steps immediately and requeues unacknowledged messages. Use
/// [`close`](Self::close) for a graceful shutdown.
#[must_use = "dropping a pipeline stops its steps"]
pub struct Pipeline<In> {
    plan: Arc<Plan>,
    _watching: Watching,
    entry: Arc<dyn Encoder<In>>,
    /// Builds the records of runs.
    recorder: Publisher<In, Erased<In>>,
    entered: AtomicU64,
    steps: Vec<PipelineStep>,
}

/// Stops the task that watches for changed steps when the pipeline is dropped.
struct Watching(Arc<Plan>);

impl Drop for Watching {
    fn drop(&mut self) {
        self.0.changes.stop();
    }
}

impl<In> Pipeline<In> {
    pub(super) fn new(
        plan: Arc<Plan>,
        entry: Arc<dyn Encoder<In>>,
        steps: Vec<PipelineStep>,
    ) -> Self {
        let recorder = plan.client.publisher(&*plan.name, "").message_type(&*plan.name);
        let recorder = recorder.codec(Erased(Arc::clone(&entry)));
        plan.watch_changes();
        Self {
            _watching: Watching(Arc::clone(&plan)),
            plan,
            entry,
            recorder,
            entered: AtomicU64::new(0),
            steps,
        }
    }

    /// The name of the pipeline and its exchange.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.plan.name
    }

    /// Starts a run and returns its id once the message is confirmed and routed to the first step.
    /// Set options, such as a [custom route](SendRun::through), before awaiting.
    ///
    /// # Errors
    /// See [`Publisher::send`](crate::Publisher::send). Also fails if the route is invalid.
    ///
    /// # Cancellation
    /// A message already passed to the connection is still sent, but its confirm is not reported.
    pub fn send<'a>(&'a self, payload: &'a In) -> SendRun<'a> {
        let content_type = self.entry.content_type().to_owned();
        SendRun::new(&self.plan, &self.entered, content_type, self.entry.encode(payload))
    }

    /// Builds an outbox record that starts a run once its transaction commits. Set options, such as
    /// a [custom route](MakeRecord::through), before awaiting. The run is not counted in
    /// [`entered`](PipelineCounters::entered).
    ///
    /// # Errors
    /// See [`Publisher::record`]. Also fails if the route is invalid.
    pub fn record<'a>(&'a self, payload: &'a In) -> MakeRecord<'a>
    where
        In: Sync + 'static,
    {
        let record = self.recorder.record(payload).readdress(|envelope, pipeline, step| {
            self.plan.stamp(envelope);
            Ok((pipeline.to_owned(), step.to_owned()))
        });
        record.through(&self.plan.steps)
    }

    /// The steps, in declaration order.
    pub fn steps(&self) -> &[PipelineStep] {
        &self.steps
    }

    /// Looks up a step by name.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if there is no such step.
    pub fn step(&self, name: &str) -> Result<&PipelineStep> {
        self.steps.iter().find(|step| step.name() == name).ok_or_else(|| {
            let text = format!(
                "cannot find a step of the pipeline \"{}\": no step is named \"{name}\"; the steps \
                 are {}",
                self.plan.name,
                self.plan.steps.join(", ")
            );
            Error::new(ErrorKind::NotFound, text)
        })
    }

    /// A snapshot of this process's counters.
    #[must_use]
    pub fn counters(&self) -> PipelineCounters {
        let entered = self.entered.load(Ordering::Relaxed);
        let counters = PipelineCounters { entered, ..PipelineCounters::default() };
        self.steps.iter().fold(counters, |sum, step| {
            let (completed, ended_early) = step.core.ended_runs();
            PipelineCounters {
                completed: sum.completed + completed,
                ended_early: sum.ended_early + ended_early,
                in_flight: sum.in_flight + step.in_flight(),
                ..sum
            }
        })
    }

    /// Closes all steps concurrently, within the client's drain timeout. It is safe to call twice.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] as for [`PipelineStep::close`]. All steps are closed regardless.
    ///
    /// # Cancellation
    /// Steps that have begun closing continue to close.
    pub async fn close(&self) -> Result<()> {
        self.plan.changes.stop();
        let closing = self.steps.iter().map(PipelineStep::close);
        futures_util::future::join_all(closing).await.into_iter().collect()
    }
}

impl<In> fmt::Debug for Pipeline<In> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pipeline")
            .field("name", &self.plan.name)
            .field("steps", &self.steps)
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
