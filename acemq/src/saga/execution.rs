//! Runs the steps of an in-process saga, and compensates them after a failure.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::{
    attempts::Attempts,
    failure::{StepFailure, StepPhase},
    result::SagaResult,
    step::{Action, Step, StepOptions},
};
use crate::{error::HandlerError, util::BoxFuture};

/// A typed sequence of steps with input `In` and output `Out`.
pub(super) trait Chain<In, Out>: Send + Sync {
    /// Runs the steps in order until one fails.
    fn run<'a>(
        &'a self,
        input: In,
        execution: &'a mut Execution,
    ) -> BoxFuture<'a, Result<Out, StepFailure>>;
}

/// The empty chain.
pub(super) struct Start;

/// A chain followed by one step.
pub(super) struct Then<In, Cur, N> {
    pub(super) before: Box<dyn Chain<In, Cur>>,
    pub(super) step: Step<Cur, N>,
}

impl<In: Send + 'static> Chain<In, In> for Start {
    fn run<'a>(
        &'a self,
        input: In,
        _: &'a mut Execution,
    ) -> BoxFuture<'a, Result<In, StepFailure>> {
        Box::pin(async move { Ok(input) })
    }
}

impl<In, Cur, N> Chain<In, N> for Then<In, Cur, N>
where
    In: Send + 'static,
    Cur: Clone + Send + Sync + 'static,
    N: Clone + Send + Sync + 'static,
{
    fn run<'a>(
        &'a self,
        input: In,
        execution: &'a mut Execution,
    ) -> BoxFuture<'a, Result<N, StepFailure>> {
        Box::pin(async move {
            let input = self.before.run(input, execution).await?;
            execution.run_step(&self.step, input).await
        })
    }
}

/// A compensation bound to its input.
struct Compensation {
    options: Arc<StepOptions>,
    call: Box<dyn Fn() -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync>,
}

impl Compensation {
    fn new<T>(options: &Arc<StepOptions>, compensation: &Action<T, ()>, input: T) -> Self
    where
        T: Clone + Send + Sync + 'static,
    {
        let compensation = Arc::clone(compensation);
        let call = Box::new(move || compensation(input.clone()));
        Self { options: Arc::clone(options), call }
    }
}

/// The progress of one run.
pub(super) struct Execution {
    saga: Arc<str>,
    /// Cancelled when the caller drops the run. No further step starts.
    cancelled: CancellationToken,
    completed: Vec<String>,
    compensated: Vec<String>,
    unresolved: Vec<StepFailure>,
    /// The compensations to run after a failure, as a stack.
    compensations: Vec<Compensation>,
    /// The step that is being run or compensated.
    current_step: Option<Arc<str>>,
}

impl Execution {
    pub(super) fn new(saga: Arc<str>, cancelled: CancellationToken) -> Self {
        Self {
            saga,
            cancelled,
            completed: Vec::new(),
            compensated: Vec::new(),
            unresolved: Vec::new(),
            compensations: Vec::new(),
            current_step: None,
        }
    }

    /// Runs the steps, and compensates if one fails.
    pub(super) async fn run<In, Out>(
        mut self,
        chain: &dyn Chain<In, Out>,
        input: In,
    ) -> SagaResult<Out> {
        let output = chain.run(input, &mut self).await;
        if let Err(failure) = &output {
            self.compensate(failure).await;
        }
        SagaResult {
            saga: Arc::clone(&self.saga),
            output,
            completed: std::mem::take(&mut self.completed),
            compensated: std::mem::take(&mut self.compensated),
            unresolved: std::mem::take(&mut self.unresolved),
        }
    }

    /// Runs one step with its retries, and pushes its compensation.
    async fn run_step<Cur, N>(&mut self, step: &Step<Cur, N>, input: Cur) -> Result<N, StepFailure>
    where
        Cur: Clone + Send + Sync + 'static,
        N: Clone + Send + Sync + 'static,
    {
        let Step { options, functions } = step;
        let name = &options.name;
        if self.cancelled.is_cancelled() {
            return Err(StepFailure::cancelled(Arc::clone(name)));
        }
        self.current_step = Some(Arc::clone(name));
        let attempts = Attempts {
            saga: &self.saga,
            step: name,
            phase: StepPhase::Action,
            limits: &options.limits,
        };
        let result = attempts.run(&self.cancelled, || async {
            let output = (functions.action)(input.clone()).await?;
            // Cloned inside the attempt, so that a panic in `clone` fails the step.
            let compensation = functions.compensation.as_ref();
            let bound =
                compensation.map(|function| Compensation::new(options, function, output.clone()));
            Ok((output, bound))
        });
        let result = result.await;
        self.current_step = None;
        match result {
            Ok((output, bound)) => {
                tracing::debug!(saga = %self.saga, step = %name, "step completed");
                self.completed.push((**name).to_owned());
                self.compensations.extend(bound);
                Ok(output)
            }
            Err(failure) => {
                if failure.is_in_doubt()
                    && let Some(in_doubt) = &functions.in_doubt
                {
                    self.compensations.push(Compensation::new(options, in_doubt, input));
                }
                Err(failure)
            }
        }
    }

    /// Runs the compensations in reverse order. One that fails does not stop the others.
    async fn compensate(&mut self, failure: &StepFailure) {
        tracing::warn!(
            saga = %self.saga, step = %failure.step(), attempts = failure.attempts(),
            in_doubt = failure.is_in_doubt(), reason = failure.reason(),
            compensations = self.compensations.len(),
            "saga failed; compensating"
        );
        let never_cancelled = CancellationToken::new();
        while let Some(compensation) = self.compensations.pop() {
            let name = &compensation.options.name;
            self.current_step = Some(Arc::clone(name));
            let attempts = Attempts {
                saga: &self.saga,
                step: name,
                phase: StepPhase::Compensation,
                limits: &compensation.options.compensation_limits,
            };
            let result = attempts.run(&never_cancelled, || (compensation.call)()).await;
            self.current_step = None;
            match result {
                Ok(()) => {
                    tracing::debug!(saga = %self.saga, step = %name, "step compensated");
                    self.compensated.push((**name).to_owned());
                }
                Err(failure) => {
                    tracing::error!(
                        saga = %self.saga, step = %name, attempts = failure.attempts(),
                        reason = failure.reason(),
                        "a compensation failed; the step needs manual resolution"
                    );
                    self.unresolved.push(failure);
                }
            }
        }
    }
}

/// Logs the steps left uncompensated. Only a runtime shutdown drops a run during a step.
impl Drop for Execution {
    fn drop(&mut self) {
        let Some(current_step) = &self.current_step else { return };
        let pending =
            self.compensations.iter().rev().map(|compensation| &*compensation.options.name);
        let steps: Vec<&str> = std::iter::once(&**current_step).chain(pending).collect();
        tracing::error!(
            saga = %self.saga, steps = steps.join(", "),
            "the runtime shut down during a saga; these steps may have taken effect and need \
             manual resolution"
        );
    }
}
