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
    inbox::{PortableInbox, transactional::InboxHold},
    outbox::PortableOutbox,
    transaction::{Transaction, Tx},
};
