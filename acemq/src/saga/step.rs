//! The functions and options of a step.

use std::sync::Arc;

use super::attempts::Limits;
use crate::{
    error::{Error, ErrorKind, HandlerError, Result},
    util::BoxFuture,
};

/// A step or compensation function, with its future boxed.
pub(super) type Action<T, R> =
    Arc<dyn Fn(T) -> BoxFuture<'static, Result<R, HandlerError>> + Send + Sync>;

/// The name and limits of a step. Durable sagas use them too.
#[derive(Debug)]
pub(super) struct StepOptions {
    pub(super) name: Arc<str>,
    pub(super) limits: Limits,
    pub(super) compensation_limits: Limits,
}

/// An in-process step with input `Cur` and output `N`.
pub(super) struct Step<Cur, N> {
    pub(super) options: Arc<StepOptions>,
    pub(super) functions: Functions<Cur, N>,
}

pub(super) struct Functions<Cur, N> {
    pub(super) action: Action<Cur, N>,
    /// Receives the action's output if a later step fails.
    pub(super) compensation: Option<Action<N, ()>>,
    /// Receives the action's input if the action fails with an unknown outcome.
    pub(super) in_doubt: Option<Action<Cur, ()>>,
}

impl StepOptions {
    pub(super) fn new(name: String) -> Self {
        Self {
            name: name.into(),
            limits: Limits::default(),
            compensation_limits: Limits::default(),
        }
    }

    pub(super) fn validate(&self, saga: &str) -> Result<()> {
        let Self { name, limits, compensation_limits } = self;
        if name.is_empty() {
            return Err(build_error(saga, "a step name is empty"));
        }
        for limits in [limits, compensation_limits] {
            limits.retry.check()?;
            if limits.timeout.is_zero() {
                let reason = format!("the timeouts of step \"{name}\" must be greater than zero");
                return Err(build_error(saga, &reason));
            }
        }
        Ok(())
    }
}

impl<Cur, N> Functions<Cur, N> {
    pub(super) fn new(action: Action<Cur, N>) -> Self {
        Self { action, compensation: None, in_doubt: None }
    }
}

pub(super) fn boxed<T, R, F, Fut>(function: F) -> Action<T, R>
where
    F: Fn(T) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<R, HandlerError>> + Send + 'static,
{
    Arc::new(move |input| Box::pin(function(input)))
}

pub(super) fn build_error(saga: &str, reason: &str) -> Error {
    Error::new(ErrorKind::Config, format!("cannot build the saga \"{saga}\": {reason}"))
}
