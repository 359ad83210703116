//! The trait that a database client implements.

use crate::error::BoxError;

/// One connection of your database client.
///
/// Each connection is opened, used and dropped on a thread of its own, within your tokio runtime. Its
/// methods can be written as `async fn`, and may block, as ODBC does.
///
/// - Outside a transaction, each statement must commit by itself.
/// - Dropping the connection must close it and roll back. It is never used again after one of its
///   futures was dropped.
/// - Its session should wait only a few seconds for a lock, and must not read uncommitted rows.
///
/// The stores send only integers and printable ASCII, so code pages and time zones do not matter.
pub trait Connection: 'static {
    /// The client's error. Its text reaches logs and dead letters, so it should not quote values.
    type Error: Into<BoxError>;

    /// Runs a statement with one `?` for each value, and returns the number of rows that it changed.
    ///
    /// # Errors
    /// If the statement fails. A duplicate key needs no special error.
    fn execute(
        &mut self,
        sql: &str,
        values: &[Value],
    ) -> impl Future<Output = Result<u64, Self::Error>>;

    /// Runs a query with one `?` for each value, and returns its rows as text. `NULL` is empty.
    ///
    /// # Errors
    /// If the query fails.
    fn query(
        &mut self,
        sql: &str,
        values: &[Value],
    ) -> impl Future<Output = Result<Vec<Vec<String>>, Self::Error>>;

    /// Begins or ends a transaction.
    ///
    /// # Errors
    /// If the database refuses. A rollback must fail if the connection is lost, and only then.
    fn control(&mut self, control: Control) -> impl Future<Output = Result<(), Self::Error>>;

    /// Whether the error is a deadlock, a serialization failure or a lock timeout, after which a
    /// handler reruns without using an attempt. Default `false`.
    fn is_contention(_error: &Self::Error) -> bool {
        false
    }
}

/// A parameter of a statement. For other types, use your client through [`Tx::call`](super::Tx::call).
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a client must bind every type")]
pub enum Value {
    /// A `VARCHAR`, or a longer text.
    Text(String),
    /// A `BIGINT`.
    Integer(i64),
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<i64> for Value {
    fn from(integer: i64) -> Self {
        Self::Integer(integer)
    }
}

/// The argument of [`Connection::control`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a client must handle every command")]
pub enum Control {
    /// Turns autocommit off. It must stay off even if the server rolls back, as after a deadlock.
    Begin,
    /// Commits durably, and turns autocommit on.
    Commit,
    /// Rolls back whatever is open, and turns autocommit on.
    Rollback,
}
