//! An inbox and an outbox on any SQL database.
//!
//! For PostgreSQL, MySQL, MariaDB and SQLite, prefer `acemq-sql`, which also has order per key, named
//! timers, sagas, batches and the CLI. For another database, implement [`Connection`] for its client,
//! and test it with the `conformance` feature.
//!
//! ```
//! use acemq::{Client, Message, OutboxRelay, consume::Router};
//! use acemq::portable::{Connection, Database, PortableInbox, PortableOutbox, Tx};
//! # #[derive(serde::Serialize, serde::Deserialize)]
//! # struct OrderPlaced(i64);
//! # impl acemq::Event for OrderPlaced {
//! #     const EXCHANGE: &str = "orders";
//! #     const TYPE: &str = "order.placed";
//! # }
//!
//! async fn charge<C: Connection>(order: Message<OrderPlaced>, tx: &mut Tx<C>) -> acemq::Result<()> {
//!     tx.execute("INSERT INTO charges VALUES (?)", &[order.payload().0.into()]).await?;
//!     Ok(())
//! }
//!
//! async fn serve<C: Connection>(mq: &Client, database: Database<C>) -> acemq::Result<()> {
//!     let inbox = PortableInbox::new(database.clone());
//!     let outbox = PortableOutbox::new(database.clone());
//!     inbox.create_table_if_absent().await?;
//!     outbox.create_table_if_absent().await?;
//!     let router = Router::new().on_event(charge::<C>);
//!     let _billing = mq.subscribe("billing", router).in_transaction(inbox).await?;
//!     let _relay = OutboxRelay::builder(mq, outbox.clone()).start();
//!
//!     let mut tx = database.begin().await?;
//!     outbox.add(&mut tx, &mq.record(&OrderPlaced(1)).await?).await?;
//!     tx.commit().await?;
//!     mq.run_until_signal().await
//! }
//! ```
//!
//! # Writing a client
//!
//! Implement [`Connection`], and pass a function that connects to [`Database::new`]. Add
//! [`is_contention`](Connection::is_contention), so that a deadlock uses no attempt.
//!
//! - Each running handler holds a connection, and none is kept free. Set
//!   [`max_connections`](Database::max_connections) above your total concurrency.
//! - The [`timeout`](Database::timeout) limits each statement, including yours, and a handler that
//!   exceeds it uses an attempt. It cannot interrupt a blocking call. Such calls can fill the pool,
//!   so set the driver's own timeouts too.
//! - If your database lacks `CLOB` or `FETCH NEXT`, set [`text_types`](Database::text_types) or
//!   [`limit_clause`](Database::limit_clause).
//! - On MySQL, set each connection to `READ COMMITTED`. Oracle has no `BIGINT`, so the generated
//!   `CREATE TABLE` needs another integer type there.
//!
//! Enable the `conformance` feature in your dev-dependencies, and call `conformance::portable` in a
//! test. The suite fails on a database whose writers block readers, where one open transaction
//! would stop the relay. It cannot tell whether a commit survives a crash, so check your database's
//! settings for that.
//!
//! In production, each store first tries its table with a throwaway row, for which it needs
//! `SELECT`, `INSERT` and `DELETE` besides the usual `UPDATE`. It refuses a table without
//! transactions or a primary key, a collation that ignores punctuation, and a client that truncates
//! text, misbinds integers or miscounts rows.
//!
//! # Clocks
//!
//! Leases, retention and due times use the hosts' clocks, which must agree to well within the
//! shortest lease. A host that is ahead takes leases over early, and forgets keys early.

mod connection;
mod database;
pub(crate) mod encoding;
mod failure;
mod inbox;
mod outbox;
mod pool;
mod rehearsal;
mod schema;
mod table;
mod transaction;
mod worker;

pub use self::{
    connection::{Connection, Control, Value},
    database::Database,
    inbox::PortableInbox,
    outbox::PortableOutbox,
    transaction::{Transaction, Tx},
};
