//! Server-side limits that end a transaction whose client has timed out or is unreachable.

use std::{ops::Range, time::Duration};

use sqlx::Pool;
use tokio::time::Instant;

use crate::sql::statement::Statement;

/// Covers the time between a handler's timeout and the consumer's next statement.
#[cfg(any(feature = "_mysql", feature = "_postgres"))]
const IDLE_MARGIN: Duration = Duration::from_secs(5);

/// The limits of a transaction. They cost no round trip before the commit, and none outlasts the
/// transaction.
pub trait TransactionLimits<DB: sqlx::Database> {
    /// Whether connections cross a network, and so can go silent.
    const IS_REMOTE: bool = true;

    /// Whether statements such as `TRUNCATE` commit the transaction.
    const COMMITS_IMPLICITLY: bool = false;

    /// Follows the `BEGIN` of a transaction for [`commit_if_marked`](Self::commit_if_marked).
    const MARK: &'static str = "; SAVEPOINT acemq_mark";

    /// Follows the `BEGIN` of a saga step, and makes `SagaSyntax::IN_STEP` hold in the transaction.
    const MARK_STEP: &'static str = "";

    /// The session changes made by [`begin`](Self::begin).
    type Scope: Send + Sync + 'static;

    /// Begins a transaction whose work is cancelled after `timeout`, and runs the statements in
    /// `more`, each of which follows a semicolon.
    fn begin(
        connection: &mut DB::Connection,
        pool: &Pool<DB>,
        timeout: Option<Duration>,
        more: &str,
    ) -> impl Future<Output = sqlx::Result<Self::Scope>> + Send;

    /// Checks that the transaction is still open.
    fn before_commit(
        connection: &mut DB::Connection,
        scope: &mut Self::Scope,
    ) -> impl Future<Output = sqlx::Result<bool>> + Send;

    /// Has `commit_if_open` run a statement first. Only for a database that commits implicitly.
    fn send_with_commit(_: &mut Self::Scope, _: Statement) {}

    /// Checks that the transaction is still open and commits it, in one round trip. sqlx may still
    /// count it as open, and its own commit must then be harmless.
    fn commit_if_open(
        connection: &mut DB::Connection,
        scope: &mut Self::Scope,
    ) -> impl Future<Output = sqlx::Result<bool>> + Send;

    /// Like [`commit_if_open`](Self::commit_if_open), but the result is `false` for a transaction
    /// without its [`MARK`](Self::MARK). That transaction, or one that follows its commit, is then
    /// open for the store's statements.
    fn commit_if_marked(
        connection: &mut DB::Connection,
        scope: &mut Self::Scope,
    ) -> impl Future<Output = sqlx::Result<bool>> + Send;

    /// Whether any session change outlasts the transaction.
    fn needs_restore(_: &Self::Scope) -> bool {
        false
    }

    /// Undoes the session changes that outlast the transaction.
    fn restore(
        _: &mut DB::Connection,
        _: &Self::Scope,
    ) -> impl Future<Output = sqlx::Result<()>> + Send {
        async { Ok(()) }
    }

    /// Makes sure that a running statement stops when its connection closes. Returns `false` if
    /// the server offers no way.
    fn cancel(pool: &Pool<DB>, scope: &Self::Scope) -> impl Future<Output = bool> + Send;

    /// Whether the server may still be running a statement that the pool sent during `sent`.
    fn may_be_running(_: &Pool<DB>, _sent: Range<Instant>) -> impl Future<Output = bool> + Send {
        async { false }
    }
}

/// How long a transaction may be idle. A live client has cancelled its work by then.
#[cfg(any(feature = "_mysql", feature = "_postgres"))]
pub(crate) fn idle_limit(timeout: Duration) -> Duration {
    timeout.saturating_add(IDLE_MARGIN)
}
