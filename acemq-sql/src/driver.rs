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
//! feature. acemq supplies the SQL, decides whether to commit and classifies the errors.

mod adapters;
pub(crate) mod bridge;
#[cfg(feature = "conformance")]
pub mod conformance;
mod owned;
mod query;
pub(crate) mod same_table;
mod source;
mod tx;

use std::{error::Error as StdError, ops::Deref};

use acemq::{BoxError, Error, ErrorKind, Result};
use sqlx::{
    PgPool, Postgres,
    postgres::{PgConnectOptions, PgPoolOptions},
};

pub use self::{
    query::{Query, Row},
    source::Source,
    tx::{Tx, TxHold},
};
use crate::{SqlIdempotency, SqlSagaStore, SqlStreamCheckpoints, failure::failed};

/// Enough for a relay, a saga worker's renewals and a purge at once.
const POOL_SIZE: u32 = 4;

/// The idempotency store whose handlers use the pool `D`.
pub type Idempotency<D> = SqlIdempotency<Postgres, Source<D>>;

/// The saga store whose steps use the pool `D`.
pub type SagaStore<D> = SqlSagaStore<Postgres, Source<D>>;

/// Stream checkpoints whose handlers use the pool `D`.
pub type StreamCheckpoints<D> = SqlStreamCheckpoints<Postgres, Source<D>>;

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
    pool.map_err(failed(|| "cannot connect to PostgreSQL".to_owned()))
}

/// An open PostgreSQL transaction of another client. Every implementor is an
/// [`OpenTransaction`](crate::OpenTransaction), so do not implement it for a pool.
///
/// Return the client's errors unchanged, for [`sqlstate`](Self::sqlstate) to read. Any future may
/// be dropped, after which the transaction is dropped or rolled back.
pub trait Execute: Send {
    /// Runs statements without parameters, separated by semicolons, as one simple query.
    fn run_script(&mut self, sql: &str) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Runs a statement, and returns the number of rows that it affected or selected.
    fn run_query(&mut self, query: Query<'_>)
    -> impl Future<Output = Result<u64, BoxError>> + Send;

    /// Runs a statement, and returns its rows.
    fn fetch_rows(
        &mut self,
        query: Query<'_>,
    ) -> impl Future<Output = Result<Vec<Row>, BoxError>> + Send;

    /// The SQLSTATE of one of the client's errors, or `08006` if it means a lost connection.
    /// Returns `None` for any other error.
    ///
    /// acemq calls this for an error and then for each of its sources, including a handler's error.
    /// An `anyhow::Error` hides the type of the error in it, but not of that error's sources. After
    /// a handler's error, acemq finds a lost connection by itself.
    fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String>;

    /// The nesting depth, if the client tracks it: 0 outside a transaction, 1 inside, and 1 more per
    /// savepoint. acemq runs nothing at 0, and commits only at 1. Default 1.
    fn transaction_depth(&mut self) -> usize {
        1
    }
}

/// The connection pool of another PostgreSQL client. Clones share the pool.
pub trait Driver: Clone + Send + Sync + 'static {
    /// An open transaction that owns its connection. A handler's [`Tx`] dereferences to its target.
    ///
    /// Dropping it must close the connection, also during a statement. The pool must never hand out
    /// a connection whose transaction is still open.
    type Transaction: Execute + Deref + 'static;

    /// Set this to `false` if the client cannot close a transaction's connection. A dropped
    /// transaction must then roll back once its statement has ended, and acemq has the server end
    /// any statement that outlasts the handler timeout by a second.
    const CLOSES_ON_DROP: bool = true;

    /// Takes a connection and begins a transaction. acemq drops the future after 25 seconds, which
    /// must leave no transaction open.
    fn begin_transaction(&self)
    -> impl Future<Output = Result<Self::Transaction, BoxError>> + Send;

    /// Commits an empty transaction, and returns its connection to the pool. acemq has already ended
    /// the handler's transaction with `COMMIT AND CHAIN` or `ROLLBACK AND CHAIN`. On an error or
    /// when cancelled, drop the transaction.
    fn release(transaction: Self::Transaction)
    -> impl Future<Output = Result<(), BoxError>> + Send;

    /// The maximum number of connections. Handlers and steps leave one of them free.
    fn pool_size(&self) -> usize;

    /// Identifies the pool and its clones, so that all stores on it share that limit. Use the
    /// address of something that the pool owns.
    fn pool_id(&self) -> usize;

    /// Whether `error` means that a handler found no free connection in this pool. Such a failure
    /// uses no attempt. Default `false`.
    fn is_exhausted(&self, _error: &(dyn StdError + 'static)) -> bool {
        false
    }
}
