//! Durable sagas, whose instances are persisted and survive a crash.
//!
//! An instance is one row: its status, its `journal` and a lease with a fencing token.
//! [`DurableSaga::run`] or a worker's `poller` claims it, and `runner` takes it through the steps
//! of its `definition`. Start reading at `Runner::run`. `notify`, `cancel` and `route_reply` change the
//! row from the caller's transaction, as `locked` explains.

mod attempt;
mod builder;
mod cancel;
mod cancellation;
mod cause;
mod claims;
mod context;
mod default_retries;
mod definition;
mod engine;
mod entry;
mod filter;
#[cfg(all(any(test, fuzzing), feature = "_management"))]
pub(crate) mod fuzzing;
mod gauges;
mod halt;
mod hook;
mod input;
mod instance;
mod instances;
mod journal;
mod journal_json;
mod key;
mod lease;
mod locked;
mod memory;
mod message_step;
mod notify;
mod pivot;
mod poller;
mod presets;
mod progress;
mod reply;
mod result;
mod retired;
mod retry_budget;
mod route_reply;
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
mod transition;
mod validation;
mod wait_step;
mod worker;
mod worker_state;

pub use self::{
    builder::{DurableSagaBuilder, DurableStepBuilder},
    cancel::CancelOutcome,
    cause::FailureCause,
    context::StepContext,
    filter::SagaFilter,
    hook::SagaFailure,
    instance::{SagaInstance, SagaStep, SagaStepStatus, StepAttempts},
    instances::{SagaInstances, SagaResolution},
    memory::MemorySagaStore,
    message_step::MessageStep,
    notify::NotifyOutcome,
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
