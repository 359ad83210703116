//! SQL stores for acemq, built on `sqlx`. They keep their tables in your application's database.
//!
//! The outbox publishes an event only if your transaction commits. The idempotency store, or inbox,
//! makes its handler take effect exactly once.
//!
//! ```
//! # #[cfg(feature = "sqlite")]
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> anyhow::Result<()> {
//! use acemq::{Event, Message, OutboxRelay, consume::Router};
//! use acemq_sql::{SqliteIdempotency, SqliteOutbox, SqliteTx}; // or Postgres…, MySql…
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct OrderPlaced {
//!     id: u32,
//! }
//!
//! impl Event for OrderPlaced {
//!     const EXCHANGE: &str = "orders";
//!     const TYPE: &str = "order.placed";
//! }
//!
//! // The charge and the message's id commit together, so a duplicate is skipped.
//! async fn charge(order: Message<OrderPlaced>, tx: &mut SqliteTx) -> anyhow::Result<()> {
//!     let insert = sqlx::query("INSERT INTO charges VALUES ($1)").bind(order.payload().id);
//!     insert.execute(&mut **tx).await?;
//!     Ok(())
//! }
//!
//! # let pool = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await?;
//! # sqlx::query("CREATE TABLE charges (order_id)").execute(&pool).await?;
//! let inbox = SqliteIdempotency::new(pool.clone());
//! let outbox = SqliteOutbox::new(pool.clone());
//! inbox.create_table_if_absent().await?;
//! outbox.create_table_if_absent().await?;
//!
//! let mq = acemq::connect("memory://sql-example").await?; // or amqp://user:password@host
//! let _billing = mq.subscribe("billing", Router::new().on_event(charge)).in_transaction(inbox).await?;
//! let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();
//!
//! let placed = mq.record(&OrderPlaced { id: 1 }).await?;
//! let mut tx = pool.begin().await?;
//! // … save the order …
//! outbox.add(&mut tx, &placed).await?;
//! tx.commit().await?;
//! # Ok(mq.close().await?) }
//! # #[cfg(not(feature = "sqlite"))] fn main() {}
//! ```
//!
//! # Stores
//!
//! - [`SqlOutbox`] adds events and timers in your transaction, for a relay to publish.
//! - [`SqlIdempotency`] deduplicates messages, in the handler's [`HandlerTransaction`].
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
//!
//! To run the strings of `schema_statements()` with sqlx, wrap each in `sqlx::AssertSqlSafe`.
//! `create_table_if_absent()` needs no DDL privilege if the table exists.
//!
//! On PostgreSQL, DDL without a schema creates its table in the first schema of the `search_path`. If a
//! later schema has a table of that name, new connections find the new table, while open ones can keep
//! writing to the old one. Set the store's `schema`, or restart the service after the migration.
//!
//! # Server settings
//!
//! On MySQL and MariaDB, a store refuses `autocommit=0`, and every store but the schema registry
//! refuses `binlog_format=STATEMENT`. The error is `Config`, at the first use, and names the setting.
//! Adding records and transactional consumers work under both settings, because they run in explicit
//! transactions.
//!
//! Even two single inserts of one key can deadlock on those servers. After a deadlock or a
//! serialization failure, a store reruns a statement on its own pool up to twice, and then returns a
//! transient error. It cannot rerun one in your transaction, so run that transaction again.

#![cfg_attr(
    not(any(feature = "_mysql", feature = "_postgres", feature = "sqlite")),
    allow(rustdoc::broken_intra_doc_links, reason = "without a database, only this page exists")
)]
#![cfg(any(feature = "_mysql", feature = "_postgres", feature = "sqlite"))]
#![cfg_attr(docsrs, feature(doc_cfg))]

// A module imports only from lower layers. `acemq/src/tests.rs` reads this list and checks every import.
//
// layer 8: driver
// layer 7: dialects search
// layer 6: stores
// layer 5: transaction
// layer 4: store_table
// layer 3: connection
// layer 2: database
// layer 1: sql

mod connection;
mod database;
mod dialects;
#[cfg(feature = "_postgres")]
pub mod driver;
#[doc(hidden)]
pub mod search;
mod sql;
mod store_table;
mod stores;
#[cfg(test)]
mod tests;
mod transaction;

#[cfg(feature = "_mysql")]
pub use crate::dialects::mysql::{
    MySqlIdempotency, MySqlOutbox, MySqlSagaStore, MySqlSchemaRegistry, MySqlStreamCheckpoints,
    MySqlTx,
};
#[cfg(feature = "_postgres")]
pub use crate::dialects::postgres::{
    PostgresIdempotency, PostgresOutbox, PostgresSagaStore, PostgresSchemaRegistry,
    PostgresStreamCheckpoints, PostgresTx,
};
#[cfg(feature = "sqlite")]
pub use crate::dialects::sqlite::{
    SqliteIdempotency, SqliteOutbox, SqliteSagaStore, SqliteSchemaRegistry,
    SqliteStreamCheckpoints, SqliteTx,
};
#[doc(hidden)]
pub use crate::sql::table_fault::TableFault;
pub use crate::{
    database::SqlDatabase,
    stores::{
        checkpoints::SqlStreamCheckpoints,
        idempotency::{SqlIdempotency, counts::IdempotencyCounts},
        outbox::{
            RecordStatement, SqlOutbox,
            entries::OutboxEntry,
            inspection::OutboxInspection,
            operations::RecordState,
            republish::{Republish, RepublishPreview},
        },
        saga::SqlSagaStore,
        schemas::SqlSchemaRegistry,
    },
    transaction::{
        OpenTransaction,
        handler::HandlerTransaction,
        source::{Sqlx, TransactionSource},
    },
};
