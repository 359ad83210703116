//! The text of statements, their values and the descriptions of tables. Nothing here does I/O.

pub(crate) mod body;
pub(crate) mod checkpoints;
pub(crate) mod columns;
pub(crate) mod idempotency;
pub(crate) mod layout;
pub(crate) mod outbox;
pub(crate) mod saga;
pub(crate) mod schemas;
pub(crate) mod shape;
pub(crate) mod statement;
pub(crate) mod syntax;
pub(crate) mod table;
pub(crate) mod table_fault;
pub(crate) mod time;
