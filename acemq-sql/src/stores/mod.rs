//! The stores, each generic over the database.

pub(crate) mod checkpoints;
pub(crate) mod idempotency;
mod name;
pub(crate) mod outbox;
pub(crate) mod saga;
pub(crate) mod schemas;
