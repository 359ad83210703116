//! A database: its pool and its SQL dialect.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    connection::{Connection, Control},
    failure::Failure,
    pool::{Pool, Session},
    transaction::{Transaction, Tx},
    worker::Connect,
};
use crate::error::{BoxError, Result};

const DEFAULT_CONNECTIONS: usize = 10;
/// Below a consumer's limit for a store call, so that the error names the cause.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(25);

/// A pool of your client's connections, which are opened on demand. Clones share the pool, so
/// configure it first.
#[must_use]
pub struct Database<C> {
    pub(super) pool: Arc<Pool<C>>,
    timeout: Duration,
    pub(super) short_text: &'static str,
    pub(super) long_text: &'static str,
    pub(super) limit_clause: fn(usize) -> String,
}

impl<C: Connection> Database<C> {
    /// Creates a pool. `connect` opens a connection and applies its session settings.
    pub fn new<E: Into<BoxError>>(
        connect: impl AsyncFn() -> Result<C, E> + Send + Sync + 'static,
    ) -> Self {
        let connect = Arc::new(connect);
        let connect: Connect<C> = Arc::new(move || {
            let connect = Arc::clone(&connect);
            Box::pin(async move { connect().await.map_err(Failure::new) })
        });
        Self {
            pool: Pool::new(connect, DEFAULT_CONNECTIONS),
            timeout: DEFAULT_TIMEOUT,
            short_text: "VARCHAR",
            long_text: "CLOB",
            limit_clause: |rows| format!("OFFSET 0 ROWS FETCH NEXT {rows} ROWS ONLY"),
        }
    }

    /// Sets the size of the pool. Default 10, at least 1. Each running handler holds a connection.
    pub fn max_connections(self, connections: u16) -> Self {
        Self { pool: Pool::new(Arc::clone(&self.pool.connect), connections.max(1).into()), ..self }
    }

    /// Limits the wait for a free connection, for a new one and for each statement. Default 25
    /// seconds.
    ///
    /// A connection that times out is closed. If its client blocks, it keeps its locks and its place
    /// in the pool until that call returns.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the column types for new tables: one that takes a length, and one for message bodies.
    /// Default `VARCHAR` and `CLOB`.
    pub fn text_types(self, short: &'static str, long: &'static str) -> Self {
        Self { short_text: short, long_text: long, ..self }
    }

    /// Sets the clause after `ORDER BY` that limits a query, such as `|rows| format!("LIMIT {rows}")`.
    /// Default `OFFSET 0 ROWS FETCH NEXT … ROWS ONLY`.
    pub fn limit_clause(self, clause: fn(usize) -> String) -> Self {
        Self { limit_clause: clause, ..self }
    }

    /// Begins a transaction, for your own writes and their outbox records.
    ///
    /// # Errors
    /// [`ErrorKind::Store`](crate::ErrorKind::Store) if no connection is available in time, or the
    /// database refuses.
    ///
    /// # Cancellation
    /// Dropping the future leaves no transaction open.
    pub async fn begin(&self) -> Result<Transaction<C>> {
        let failed = |failure: Failure| failure.during("begin a transaction");
        let session = self.session().await.map_err(failed)?;
        session.control(Control::Begin).await.map_err(failed)?;
        Ok(Transaction { tx: Tx::new(session, None) })
    }

    pub(super) async fn session(&self) -> Result<Session<C>, Failure> {
        self.pool.acquire(self.timeout).await
    }
}

impl<C> Clone for Database<C> {
    fn clone(&self) -> Self {
        Self { pool: Arc::clone(&self.pool), ..*self }
    }
}

impl<C> fmt::Debug for Database<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database")
            .field("max_connections", &self.pool.size)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}
