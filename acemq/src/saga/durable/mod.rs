//! Durable sagas, whose instances are persisted and survive a crash.
//!
//! An instance is one row: its status, its `journal` and a lease with a fencing token.
//! [`DurableSaga::run`] or a worker's `poller` claims it, and `runner` takes it through its steps.
//! Start reading at `Runner::run`.

mod attempt;
mod builder;
mod claims;
mod context;
mod engine;
#[cfg(all(any(test, fuzzing), feature = "_management"))]
pub(crate) mod fuzzing;
mod gauges;
mod input;
mod instance;
mod instances;
mod journal;
mod key;
mod lease;
mod memory;
mod poller;
mod presets;
mod reply;
mod result;
mod runner;
mod saga;
mod signal;
mod status;
mod step_fn;
mod store;
mod stranded;
mod testing;
#[cfg(test)]
mod tests;
mod transaction;
mod transactional_attempt;
mod worker;
mod worker_state;

pub use self::{
    builder::{DurableSagaBuilder, DurableStepBuilder},
    context::StepContext,
    instance::{SagaInstance, SagaStep, SagaStepStatus, StepAttempts},
    instances::{SagaFilter, SagaInstances, SagaResolution},
    memory::MemorySagaStore,
    presets::TransactionalStep,
    reply::ReplyOutcome,
    saga::{DurableSaga, SagaBegun},
    status::SagaStatus,
    store::{
        ClaimedSaga, NewSaga, SagaClaim, SagaNext, SagaQuery, SagaStore, SagaWrite, StoredSaga,
    },
    transaction::{JoinsTransaction, TransactionalSagaStore},
    worker::{SagaWorker, SagaWorkerBuilder},
    worker_state::{SagaWorkerCounters, SagaWorkerState},
};
