//! Sagas: multi-step workflows with compensation.
//!
//! Steps run in order. If one fails, the completed steps are compensated in reverse order. A saga
//! has no isolation: a payment is visible until a separate refund reverses it.
//!
//! [`Saga`] keeps its state in memory and does not survive a crash. [`DurableSaga`] saves its
//! progress in a [`store`], so that a [`SagaWorker`] in any process can resume it.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{HandlerError, Saga};
//!
//! async fn charge(order: u64) -> Result<u64, HandlerError> {
//!     Ok(order)
//! }
//! async fn refund(_order: u64) -> Result<(), HandlerError> {
//!     Ok(())
//! }
//! async fn ship(_order: u64) -> Result<(), HandlerError> {
//!     Err(acemq::fatal("out of stock").into())
//! }
//!
//! let checkout = Saga::named("checkout")
//!     .step("charge", charge)
//!     .errors_in_doubt() // a failed request may still have charged the card
//!     .compensate_with(refund)
//!     .when_in_doubt(refund)
//!     .step("ship", ship)
//!     .build()?;
//!
//! let result = checkout.run(42).await;
//! assert_eq!(result.failed_at(), Some("ship"));
//! assert_eq!(result.compensated(), ["charge"]);
//! # Ok(()) }
//! ```

mod attempts;
mod builder;
mod durable;
mod execution;
mod failure;
mod in_process;
mod result;
mod run;
mod step;
pub mod store;
#[cfg(test)]
mod tests;

#[cfg(all(any(test, fuzzing), feature = "_management"))]
pub(crate) use self::durable::fuzzing;
#[doc(hidden)]
pub use self::store::{
    ClaimedSaga, JoinsTransaction, NewSaga, SagaClaim, SagaNext, SagaQuery, SagaStore, SagaWrite,
    StoredSaga, TransactionalSagaStore,
};
pub use self::{
    builder::{SagaBuilder, SagaStepBuilder},
    durable::{
        CancelOutcome, DurableSaga, DurableSagaBuilder, DurableStepBuilder, MemorySagaStore,
        MessageStep, NotifyOutcome, ReplyOutcome, SagaBegun, SagaFilter, SagaInstance,
        SagaInstances, SagaResolution, SagaStatus, SagaStep, SagaStepStatus, SagaWorker,
        SagaWorkerBuilder, SagaWorkerCounters, SagaWorkerState, StepAttempts, StepContext,
        TransactionalStep,
    },
    failure::StepFailure,
    in_process::Saga,
    result::SagaResult,
    run::RunSaga,
};
