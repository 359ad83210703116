//! Sagas whose state is in a store, and which survive a crash.
//!
//! An instance is a row: where it stands, what it has done, who holds it and until when. Everything
//! that drives it is between two writes of that row: `engine` takes what a claim found to what is
//! written next, `attempt` makes what is between.

mod attempt;
mod builder;
mod component;
mod context;
mod ended;
mod engine;
#[cfg(all(any(test, fuzzing), feature = "management"))]
pub(crate) mod fuzzing;
mod held;
mod instance;
mod instances;
mod journal;
mod key;
mod lease;
mod memory;
mod reply;
mod saga;
mod signal;
mod status;
mod step_builder;
mod store;
mod task;
#[cfg(test)]
mod tests;
mod transaction;
mod work;
mod worker;
mod worker_state;

pub use self::{
    builder::DurableSagaBuilder,
    context::StepContext,
    instance::{SagaInstance, SagaStep, SagaStepStatus, StepAttempts},
    instances::{SagaFilter, SagaInstances, SagaResolution},
    memory::MemorySagaStore,
    reply::ReplyOutcome,
    saga::{DurableSaga, SagaBegun},
    status::SagaStatus,
    step_builder::DurableStepBuilder,
    store::{
        ClaimedSaga, NewSaga, SagaClaim, SagaNext, SagaQuery, SagaStore, SagaWrite, StoredSaga,
    },
    transaction::{JoinsTransaction, TransactionalSagaStore},
    worker::{SagaWorker, SagaWorkerBuilder},
    worker_state::{SagaWorkerCounters, SagaWorkerState},
};
