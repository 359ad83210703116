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
//! Until that DDL has run, the service uses the later schema's table, which may be another service's.
//! `create_table_if_absent()` and the CLI's `schema --apply` warn about that. If the table is your own, name
//! its schema on the store, which only ends the warning.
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
//!
//! Under snapshot isolation, a transaction fails if it changes a row that another has changed since its first
//! read. PostgreSQL does this above `READ COMMITTED`. MariaDB does it with `innodb_snapshot_isolation`, which
//! is on by default from 11.6.2 (error 1020). A saga's `notify` and `cancel`, timers, and the `add` of a
//! repeated id or of an ordering key that another transaction has used can then fail with a transient error. A relay sets its own isolation level, and your
//! transactions keep the server's default.
//!
//! MySQL's default authentication, `caching_sha2_password`, needs TLS, which sqlx uses if the server offers it.
//! With `ssl-mode=disabled`, enable sqlx's `mysql-rsa` feature. The CLI always needs TLS for this.
//!
//! # Grants
//!
//! The manual lists the privileges for each use. A writer reads four columns of the outbox to recognize a
//! repeated record. If it may read only `id`, it ignores every record with a known id, and logs a warning. The
//! relay, `acemq outbox status` and `acemq doctor` warn if row-level security applies to their user.
//!
//! # Proxies and clusters
//!
//! - Behind PgBouncer in transaction mode, the stores detect the pooler, prepare no named statements and leave
//!   nothing in its sessions. The CLI needs no setting for `extra_float_digits`. `acemq relay --notify` refuses
//!   to start there.
//! - When a read-only server refuses a write, acemq closes that connection and the idle ones. It cannot close
//!   the connection of a transaction that you began. There, `add` returns a transient error, so close that
//!   connection yourself.
//! - On Galera with several writing nodes, each node elects its own leader among ordered relays.
//! - ProxySQL is untested. Each handler's transaction takes a named lock, which turns off multiplexing for its
//!   connection.
//! - YugabyteDB and CockroachDB lack `ctid`, and distributed tables on Citus refuse `FOR UPDATE SKIP LOCKED`,
//!   so the stores do not work there.
//!
//! # Changing a table
//!
//! You can widen a column, or customize the outbox, without a restart. A store reads its table's layout again
//! every 10 seconds, and until then a call that depends on the change can fail. If the new layout is
//! incompatible, a running store warns and carries on, so a migration may take several steps. A store that
//! starts meanwhile refuses the table.
//!
//! The outbox works with these changes:
//!
//! | Change | Effect |
//! |---|---|
//! | `id` is `uuid` (PostgreSQL) or `char(36)` (MySQL, MariaDB) | `add` rejects an id that is not a lower-case UUID. Named timers and recurring messages fail. |
//! | `id` has a collation that ignores case, as after a Rails migration on MySQL | The outbox warns, and rejects an id that collides with another. acemq's own DDL uses `utf8mb4_0900_bin` on MySQL and `utf8mb4_nopad_bin` on MariaDB. |
//! | `headers` is `json` or `jsonb` | None, except that `jsonb` rejects headers that contain U+0000. |
//! | `body` is MySQL's `TEXT`, as after a Rails migration | `add` returns `TooLarge` above 65,535 bytes. |
//! | Extra columns that are nullable, generated, or filled by a default or a PostgreSQL trigger | None. For a `bigserial`, grant its sequence to writers. An identity column needs no grant. |
//! | Extra `NOT NULL` columns, such as a tenant, or shorter text columns | The relay and the CLI work, but your own code has to insert the rows. |
//! | Another primary key | `id` needs a unique index. |
//! | Partitioned by `created_at`, with the key (`id`, `created_at`) | `add` looks for the id before it inserts, so concurrent adds and `statements()` can store an id twice. A delayed record needs a partition for its due time. |
//! | `created_at` without microseconds | Records with equal times are published by id. An ordered relay warns. |
//! | `locked_until` without microseconds | `add` refuses a delayed record, which could be published early. |
//! | `created_at` is nullable | The relay has to read past all delayed records. |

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
            SqlOutbox,
            entries::OutboxEntry,
            inspection::OutboxInspection,
            operations::RecordState,
            republish::{Republish, RepublishPreview},
            statements::RecordStatement,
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
