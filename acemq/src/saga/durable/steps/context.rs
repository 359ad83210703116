//! The context passed to a durable step.

use std::{fmt, sync::Arc};

use serde::{Serialize, de::DeserializeOwned};

use super::input;
use crate::{codec::to_json, error::Result};

/// Identifies the instance and attempt for a durable step or compensation, and gives it the saga's
/// [state](crate::saga::DurableSagaBuilder::with_state).
///
/// Steps run at least once, and a crash can interrupt them at any point. Use [`key`](Self::key) to
/// make their effects idempotent.
pub struct StepContext<State = ()> {
    pub(crate) saga: Arc<str>,
    pub(crate) id: Arc<str>,
    pub(crate) step: Arc<str>,
    pub(crate) attempt: u32,
    /// The saga's input, as JSON.
    pub(crate) input: Arc<str>,
    pub(crate) state: Arc<State>,
}

impl<State> StepContext<State> {
    /// Builds the context of a first attempt, for calling a step in a unit test. `input` is the saga's
    /// [input](Self::input), and `state` is its [state](Self::state) or `()`.
    ///
    /// ```
    /// use acemq::saga::StepContext;
    ///
    /// let step = StepContext::for_test("order", "o-1", "charge", &1_250, ())?;
    /// assert_eq!(step.key(), "order/o-1/charge");
    /// assert_eq!((step.attempt(), step.input::<u32>()?), (1, 1_250));
    /// # Ok::<_, acemq::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::Encode`](crate::ErrorKind::Encode) if `input` cannot be encoded as JSON.
    pub fn for_test(
        saga: &str,
        id: &str,
        step: &str,
        input: &impl Serialize,
        state: State,
    ) -> Result<Self> {
        Ok(Self {
            saga: saga.into(),
            id: id.into(),
            step: step.into(),
            attempt: 1,
            input: to_json(input)?.into(),
            state: Arc::new(state),
        })
    }

    pub(crate) fn with_state<Other>(self, state: &Arc<Other>) -> StepContext<Other> {
        let Self { saga, id, step, attempt, input, .. } = self;
        StepContext { saga, id, step, attempt, input, state: Arc::clone(state) }
    }

    /// The value passed to [`with_state`](crate::saga::DurableSagaBuilder::with_state).
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Decodes the input that the instance began with. Use it in a step whose own input is a reply, or
    /// another value that lacks what the step needs.
    ///
    /// # Errors
    /// [`ErrorKind::Decode`](crate::ErrorKind::Decode) if the stored input is not a `T`. Return that
    /// error from the step: the instance is then [stranded](crate::saga::SagaInstance::stranded) until a
    /// release can read it, and uses no attempt.
    pub fn input<T: DeserializeOwned>(&self) -> Result<T> {
        input::decode_saga_input(&self.input)
    }

    /// The saga's name.
    #[must_use]
    pub fn saga(&self) -> &str {
        &self.saga
    }

    /// The instance id passed to [`run`](crate::saga::DurableSaga::run) or
    /// [`begin`](crate::saga::DurableSaga::begin).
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
    /// interrupted by a crash. Once a pivot has sent its first message, that attempt counts as the first.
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

impl<State> Clone for StepContext<State> {
    fn clone(&self) -> Self {
        Self {
            saga: Arc::clone(&self.saga),
            id: Arc::clone(&self.id),
            step: Arc::clone(&self.step),
            attempt: self.attempt,
            input: Arc::clone(&self.input),
            state: Arc::clone(&self.state),
        }
    }
}

// Leaves out the input and the state, which may hold credentials.
impl<State> fmt::Debug for StepContext<State> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepContext")
            .field("saga", &self.saga)
            .field("id", &self.id)
            .field("step", &self.step)
            .field("attempt", &self.attempt)
            .finish_non_exhaustive()
    }
}
