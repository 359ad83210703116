//! SQL stores for acemq, built on `sqlx`. They keep their tables in your application's database.
//!
//! - [`SqlOutbox`] adds messages in your transaction, for a relay to publish.
//! - [`SqlIdempotency`] deduplicates messages. With a [`HandlerTransaction`], the handler's writes
//!   and the message's key commit together.
//! - [`SqlSchemaRegistry`] assigns ids to schemas.
//! - [`SqlStreamCheckpoints`] stores the offsets of stream readers.
//! - [`SqlSagaStore`] stores the progress of durable sagas.
//!
//! The first three can share their tables with AceMQ libraries for other languages. Leases use the
//! database's clock, so clock skew between hosts does not affect them.
//!
//! | database | feature | types |
//! |---|---|---|
//! | PostgreSQL | `postgres` | `PostgresTx`, `PostgresOutbox`, `PostgresIdempotency`, `PostgresSchemaRegistry`, `PostgresStreamCheckpoints`, `PostgresSagaStore` |
//! | SQLite | `sqlite` | `SqliteTx`, `SqliteOutbox`, `SqliteIdempotency`, `SqliteSchemaRegistry`, `SqliteStreamCheckpoints`, `SqliteSagaStore` |
//! | MySQL, MariaDB | `mysql` | `MySqlTx`, `MySqlOutbox`, `MySqlIdempotency`, `MySqlSchemaRegistry`, `MySqlStreamCheckpoints`, `MySqlSagaStore` |
//!
//! Applications on Diesel, SeaORM, tokio-postgres or sqlx 0.8 use the PostgreSQL stores through the
//! `driver` module.
//!
//! Enable at least one feature, or the crate is empty. The oldest supported servers are PostgreSQL
//! 12, MySQL 8.0.23 and MariaDB 10.6.
//!
//! Create the tables in your migrations, with the SQL from `schema_statements()`. In development
//! and tests, call `create_table_if_absent()`.

#![cfg(any(feature = "_mysql", feature = "_postgres", feature = "sqlite"))]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod body;
mod checkpoints;
mod database;
#[cfg(feature = "_postgres")]
pub mod driver;
mod failure;
mod idempotency;
mod insert;
#[cfg(any(feature = "_mysql", feature = "_postgres"))]
mod leader_lock;
mod link;
#[cfg(any(feature = "_mysql", feature = "_postgres"))]
mod logging;
#[cfg(feature = "_mysql")]
mod mysql;
mod name;
mod outbox;
#[cfg(feature = "_postgres")]
mod postgres;
mod purge;
mod saga;
mod schemas;
#[doc(hidden)]
pub mod search;
mod session;
#[cfg(feature = "sqlite")]
mod sqlite;
mod statement;
mod store_table;
mod syntax;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod transaction;

pub use crate::{
    checkpoints::SqlStreamCheckpoints,
    database::SqlDatabase,
    idempotency::{IdempotencyCounts, SqlIdempotency},
    outbox::{
        OutboxEntry, OutboxInspection, RecordState, RecordStatement, SqlOutbox,
        republish::{Republish, RepublishPreview},
    },
    saga::SqlSagaStore,
    schemas::SqlSchemaRegistry,
    transaction::{HandlerTransaction, OpenTransaction, Sqlx, TransactionHold, TransactionSource},
};

/// The transaction of a handler or saga step on PostgreSQL.
#[cfg(feature = "_postgres")]
pub type PostgresTx = HandlerTransaction<sqlx::Postgres>;

/// The outbox on PostgreSQL.
#[cfg(feature = "_postgres")]
pub type PostgresOutbox = SqlOutbox<sqlx::Postgres>;

/// The idempotency store on PostgreSQL.
#[cfg(feature = "_postgres")]
pub type PostgresIdempotency = SqlIdempotency<sqlx::Postgres>;

/// The schema registry on PostgreSQL.
#[cfg(feature = "_postgres")]
pub type PostgresSchemaRegistry = SqlSchemaRegistry<sqlx::Postgres>;

/// Stream checkpoints on PostgreSQL.
#[cfg(feature = "_postgres")]
pub type PostgresStreamCheckpoints = SqlStreamCheckpoints<sqlx::Postgres>;

/// The saga store on PostgreSQL.
#[cfg(feature = "_postgres")]
pub type PostgresSagaStore = SqlSagaStore<sqlx::Postgres>;

/// The transaction of a handler or saga step on SQLite.
#[cfg(feature = "sqlite")]
pub type SqliteTx = HandlerTransaction<sqlx::Sqlite>;

/// The outbox on SQLite.
#[cfg(feature = "sqlite")]
pub type SqliteOutbox = SqlOutbox<sqlx::Sqlite>;

/// The idempotency store on SQLite.
#[cfg(feature = "sqlite")]
pub type SqliteIdempotency = SqlIdempotency<sqlx::Sqlite>;

/// The schema registry on SQLite.
#[cfg(feature = "sqlite")]
pub type SqliteSchemaRegistry = SqlSchemaRegistry<sqlx::Sqlite>;

/// Stream checkpoints on SQLite.
#[cfg(feature = "sqlite")]
pub type SqliteStreamCheckpoints = SqlStreamCheckpoints<sqlx::Sqlite>;

/// The saga store on SQLite.
#[cfg(feature = "sqlite")]
pub type SqliteSagaStore = SqlSagaStore<sqlx::Sqlite>;

/// The transaction of a handler or saga step on MySQL or MariaDB.
#[cfg(feature = "_mysql")]
pub type MySqlTx = HandlerTransaction<sqlx::MySql>;

/// The outbox on MySQL or MariaDB.
#[cfg(feature = "_mysql")]
pub type MySqlOutbox = SqlOutbox<sqlx::MySql>;

/// The idempotency store on MySQL or MariaDB.
#[cfg(feature = "_mysql")]
pub type MySqlIdempotency = SqlIdempotency<sqlx::MySql>;

/// The schema registry on MySQL or MariaDB.
#[cfg(feature = "_mysql")]
pub type MySqlSchemaRegistry = SqlSchemaRegistry<sqlx::MySql>;

/// Stream checkpoints on MySQL or MariaDB.
#[cfg(feature = "_mysql")]
pub type MySqlStreamCheckpoints = SqlStreamCheckpoints<sqlx::MySql>;

/// The saga store on MySQL or MariaDB.
#[cfg(feature = "_mysql")]
pub type MySqlSagaStore = SqlSagaStore<sqlx::MySql>;
