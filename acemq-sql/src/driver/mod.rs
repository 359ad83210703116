//! Runs the PostgreSQL stores in the transactions of another database client.
//!
//! | feature | pool for `driver` | a [`Tx`] dereferences to | your own transaction |
//! |---|---|---|---|
//! | `deadpool-postgres-0_15` | `deadpool_postgres::Pool` | `deadpool_postgres::Client` | deadpool's or tokio-postgres's `Transaction` |
//! | `diesel-async-0_10` | diesel-async's deadpool `Pool` | `AsyncPgConnection` | `AsyncPgConnection`, inside `transaction` |
//! | `sea-orm-2` | `DatabaseConnection` | `DatabaseTransaction` | `DatabaseTransaction` |
//! | `sqlx-0_8` | `PgPool` | `PgConnection` | `PgTransaction` |
//!
//! Create the stores on the small pool from [`connect`]. It relays, purges and validates the tables.
//! Pass your own transaction wherever an [`OpenTransaction`](crate::OpenTransaction) is expected,
//! and call a store's `driver` method so that handlers and saga steps get your client's type.
//!
//! Both pools must lead to the same tables, which each store checks on first use.
//!
//! ```
//! # #[cfg(feature = "deadpool-postgres-0_15")]
//! # mod example {
//! use acemq::Message;
//! use acemq_sql::{PostgresIdempotency, driver::{self, Tx}};
//! use deadpool_postgres::Pool;
//!
//! async fn book(message: Message<i64>, tx: &mut Tx<Pool>) -> anyhow::Result<()> {
//!     tx.execute("INSERT INTO bookings (cents) VALUES ($1)", &[message.payload()]).await?;
//!     Ok(())
//! }
//!
//! async fn inbox(url: &str, pool: Pool) -> acemq::Result<driver::Idempotency<Pool>> {
//!     Ok(PostgresIdempotency::new(driver::connect(url).await?).driver(pool))
//! }
//! # }
//! ```
//!
//! For another client, implement [`Execute`] and [`Driver`], and test them with the `conformance`
//! feature. acemq supplies the SQL, decides whether to commit and classifies the errors. Run
//! every `conformance::Case` against a real server.
//!
//! A client without a driver can still add records, by running the `INSERT` from
//! [`SqlOutbox::statement`](crate::SqlOutbox::statement) in its transaction. acemq cannot check that it does.
//! The values are all text, so with synchronous Diesel, use `sql_query` and one `bind::<Text, _>` for each.
//!
//! # Errors that use an attempt
//!
//! A conflict or an outage normally uses none of a message's attempts. After a handler fails, acemq
//! asks the connection whether it is lost. These errors use an attempt although they should not:
//!
//! | Error | Remedy |
//! |---|---|
//! | On Diesel, a deadlock, lock timeout, full disk or lack of memory, if the server's messages are not in English. `anyhow` and `#[error(transparent)]` hide Diesel's code | Add `.context(…)`, or use `#[source]` |
//! | The loss of a second connection that the handler uses, if `anyhow` or `#[error(transparent)]` wraps the error | Add `.context(…)`, or use `#[source]` |
//! | Any error that you format into a new message | Keep it as the source |
//! | SeaORM's `TransactionError` around an error whose `Debug` output omits the `DbErr` | Derive `Debug` |
//!
//! Behind those two wrappers, Diesel's errors are recognized by PostgreSQL's wording. Do not raise
//! one of its exact messages, such as `deadlock detected`, from your own SQL.
//!
//! # Timeouts
//!
//! Diesel and SeaORM cannot always close a transaction's connection, so a cancelled handler's statement
//! would keep running and keep its locks. acemq therefore has the server end any statement that runs a
//! second longer than the `handler_timeout`, which costs one round trip per transaction. A subscription
//! has that timeout by default. With `Client::consumer`, set it yourself.
//!
//! # Behind a pooler
//!
//! Your pool can go through a pooler in transaction mode while [`connect`] goes directly to the server.
//! acemq prepares no statement on tokio-postgres, so that client works as it is, even in a pool that
//! recycles with `DISCARD ALL`. Diesel and SeaORM always prepare theirs, so they need session mode.
//! PgBouncer's `max_prepared_statements` (1.21 or later) is an untested alternative.
//!
//! A call in your transaction normally takes no second connection, so a full pooler cannot block it.
//!
//! The exception is a store's first use, when it checks that both pools reach the same table. It needs
//! a connection of its own pool if the two pools differ in their `search_path`, if the server has
//! restarted, or if its pool is not from [`connect`]. It waits up to 5 s for that connection, and then
//! fails with a transient error that names the cause. The check finishes in the background, so a later
//! call succeeds.
//!
//! # Missing tables and grants
//!
//! If a call such as `outbox.add` finds no table or lacks a grant, the handler or step waits without
//! using an attempt, as it does with sqlx. If your transactions set a tenant's role, see
//! [`transactions_set_role`](crate::SqlOutbox::transactions_set_role).

mod adapters;
#[cfg(feature = "conformance")]
pub mod conformance;
mod owned;
mod pool;
mod source;
mod stores;
mod tx;

use acemq::{Error, ErrorKind, Result};
use sqlx::{
    PgPool,
    postgres::{PgConnectOptions, PgPoolOptions},
};

pub use self::{
    source::Source,
    stores::{Idempotency, SagaStore, StreamCheckpoints},
    tx::Tx,
};
use crate::connection::{failure::failed, location::Location};
pub use crate::database::{
    driver::{Driver, Execute},
    query::{Query, Row},
};

/// Enough for a relay, a saga worker's renewals and a purge at once.
const POOL_SIZE: u32 = 4;

/// Opens a pool of up to 4 connections for the stores' own work. Clone it for each store.
///
/// `url` is a `postgres://` URL with one host. It must lead to the same tables as your client's
/// pool, which each store checks on first use. TLS needs the feature `postgres` or `postgres-ring`.
///
/// # Errors
/// [`ErrorKind::Config`] if the URL is invalid. Also fails if the server refuses, or if it is
/// unreachable for 30 seconds.
///
/// # Cancellation
/// Dropping the future closes the connection.
pub async fn connect(url: &str) -> Result<PgPool> {
    let options: PgConnectOptions = url.parse().map_err(|cause: sqlx::Error| {
        let text = format!(
            "cannot connect to PostgreSQL: {cause}; use a postgres:// URL with one host, because \
             sqlx reads neither `host=…` strings nor lists of hosts"
        );
        Error::new(ErrorKind::Config, text).with_quoted_source(cause)
    })?;
    let pool = PgPoolOptions::new().max_connections(POOL_SIZE).connect_with(options).await;
    let pool = pool.map_err(failed(|| "cannot connect to PostgreSQL".to_owned()))?;
    Location::learn(&pool).await;
    Ok(pool)
}
