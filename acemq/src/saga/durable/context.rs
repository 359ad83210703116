//! The context passed to a durable step.

use std::sync::Arc;

/// Identifies the instance and attempt for a durable step or compensation.
///
/// Steps run at least once, and a crash can interrupt them at any point. Use [`key`](Self::key) to
/// make their effects idempotent.
#[derive(Clone, Debug)]
pub struct StepContext {
    pub(super) saga: Arc<str>,
    pub(super) id: Arc<str>,
    pub(super) step: Arc<str>,
    pub(super) attempt: u32,
}

impl StepContext {
    /// The saga's name.
    #[must_use]
    pub fn saga(&self) -> &str {
        &self.saga
    }

    /// The instance id passed to [`run`](super::DurableSaga::run) or
    /// [`begin`](super::DurableSaga::begin).
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The step's name.
    #[must_use]
    pub fn step(&self) -> &str {
        &self.step
    }

    /// The attempt number of this step or compensation, starting at 1. Includes attempts
    /// interrupted by a crash.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// The idempotency key `<saga>/<id>/<step>`. It is the same for every attempt and for the
    /// step's compensation.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{}/{}/{}", self.saga, self.id, self.step)
    }
}
