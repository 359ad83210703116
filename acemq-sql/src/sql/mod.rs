//! The text of statements, their values and the descriptions of tables. Nothing here does I/O.
//!
//! Each store has a module with the [`shape`] that its table must have, and a struct that holds its
//! statements. The struct is built from a [`layout`], which describes the table that was found, and
//! from a dialect's [`syntax`], so a statement is written once for all databases where it can be. A
//! [`statement`] pairs such a text with its values. To read the finished SQL, see `src/snapshots`.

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
