//! The handle of a durable saga, and the calls that an application makes on it.
//!
//! `start` and `begin` only insert an instance, and `run` also leases and runs it. `notify`, `cancel` and
//! `route_reply` change its row in the caller's transaction, and leave the rest to a worker.

pub(super) mod cancel;
mod input;
mod locked;
pub(super) mod notify;
pub(super) mod reply;
mod route_reply;
mod run;
pub(super) mod saga;
mod testing;
mod watch;
