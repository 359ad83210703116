//! The stores, each generic over the database.
//!
//! A store implements one of acemq's store traits on one table. It holds a `StoreTable`, which
//! validates the table and provides the statements, so the code here only chooses statements and
//! interprets their rows. A call runs in one of three places: on the store's pool (a relay's claim),
//! in the caller's transaction (`outbox.add`), or in a transaction that the store begins for a handler
//! or step. A leased row carries a fencing token, so a holder that was replaced cannot change it.

pub(crate) mod checkpoints;
pub(crate) mod idempotency;
mod name;
pub(crate) mod outbox;
pub(crate) mod saga;
pub(crate) mod schemas;
