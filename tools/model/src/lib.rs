//! The lease protocols and the settlement of a delivery as state machines for [`stateright`].
//!
//! Each property is named after its promise in `tools/promises.md`. Each model has known-bad
//! variants, its `Flaw`s, that the properties must catch. `tools/model/README.md` says what is abstracted.

pub mod batch;
pub mod idempotency;
mod key;
mod lease;
pub mod outbox;
pub mod settlement;
