//! Transactions: the part that runs statements, and its owner, which commits.

use std::{
    fmt,
    ops::{Deref, DerefMut},
    sync::{Arc, OnceLock, Weak},
};

use super::{
    connection::{Connection, Control, Value},
    failure::Failure,
    pool::Session,
};
use crate::{
    error::{Error, ErrorKind, Result},
    handler::CommitError,
};

struct Open<C> {
    session: Session<C>,
    /// Databases differ in how much an error undoes, so nothing commits after one.
    aborted_by: OnceLock<Failure>,
}

/// An open transaction, as a handler receives it.
///
/// An error aborts the transaction even if you ignore it, as on PostgreSQL. To continue after an
/// error that undoes only its statement, handle it inside [`call`](Self::call). Return any other,
/// such as a deadlock, or the later writes may commit without the earlier ones. Do not run `COMMIT`,
/// `ROLLBACK` or a statement that commits implicitly.
///
/// # Cancellation
/// Dropping a method's future closes the connection, which rolls back.
pub struct Tx<C>(Weak<Open<C>>);

impl<C: Connection> Tx<C> {
    /// Runs a statement with one `?` for each value, and returns the number of rows that it changed.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn execute(&mut self, sql: &str, values: &[Value]) -> Result<u64> {
        let open = self.usable()?;
        open.session.execute(sql, values).await.map_err(|failure| open.abort(failure))
    }

    /// Runs a query with one `?` for each value, and returns its rows as text. `NULL` is empty.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn query(&mut self, sql: &str, values: &[Value]) -> Result<Vec<Vec<String>>> {
        let open = self.usable()?;
        open.session.query(sql, values).await.map_err(|failure| open.abort(failure))
    }

    /// Runs `call` with your own client, on the connection's thread.
    ///
    /// # Errors
    /// [`ErrorKind::Store`] if this or an earlier call has failed, panicked or exceeded the
    /// [timeout](super::Database::timeout); [`Error::get_ref`] has the client's error.
    /// [`ErrorKind::Closed`] if the transaction has ended.
    pub async fn call<T: Send + 'static>(
        &mut self,
        call: impl AsyncFnOnce(&mut C) -> Result<T, C::Error> + Send + 'static,
    ) -> Result<T> {
        let open = self.usable()?;
        open.session.call(call).await.map_err(|failure| open.abort(failure))
    }

    /// Keeps the transaction from committing.
    pub(super) fn abort(&self, cause: &str) {
        if let Some(open) = self.0.upgrade() {
            let _ = open.aborted_by.set(Failure::new(cause));
        }
    }

    fn usable(&self) -> Result<Arc<Open<C>>> {
        let text = "cannot run a statement: its transaction has ended";
        let open = self.0.upgrade().ok_or_else(|| Error::new(ErrorKind::Closed, text))?;
        match open.aborted_by.get() {
            Some(failure) => Err(failure.clone().during("use a transaction after this error")),
            None => Ok(open),
        }
    }
}

impl<C: Connection> Open<C> {
    async fn check(&self, proof: Option<(&str, &[Value])>) -> Result<(), Failure> {
        if let Some(failure) = self.aborted_by.get() {
            return Err(failure.clone());
        }
        if let Some((sql, values)) = proof
            && self.session.execute(sql, values).await? == 0
        {
            return Err(Failure::new(
                "the handler or the database has rolled the transaction back",
            ));
        }
        self.session.check_open()
    }

    fn abort(&self, failure: Failure) -> Error {
        self.aborted_by.get_or_init(|| failure).clone().during("run a statement")
    }
}

/// A transaction from [`Database::begin`](super::Database::begin). It dereferences to a [`Tx`], so a
/// test can pass it to a handler. Dropping it closes its connection, which rolls back.
#[must_use = "dropping a transaction rolls it back"]
pub struct Transaction<C> {
    open: Arc<Open<C>>,
    tx: Tx<C>,
}

impl<C: Connection> Transaction<C> {
    /// Takes a session whose transaction has begun.
    pub(super) fn new(session: Session<C>) -> Self {
        let open = Arc::new(Open { session, aborted_by: OnceLock::new() });
        Self { tx: Tx(Arc::downgrade(&open)), open }
    }

    pub(super) fn lend(&self) -> Tx<C> {
        Tx(Arc::downgrade(&self.open))
    }

    /// Commits, and returns the connection to the pool.
    ///
    /// # Errors
    /// [`ErrorKind::Store`] if it was rolled back, after an earlier error or by
    /// [contention](Connection::is_contention). [`ErrorKind::InDoubt`] for any other failure.
    ///
    /// # Cancellation
    /// If the future is dropped, the transaction may have committed.
    pub async fn commit(self) -> Result<()> {
        let committed = self.try_commit(None).await;
        committed.map_err(|(CommitError::RolledBack(error) | CommitError::Unknown(error))| error)
    }

    /// Rolls back, and frees the connection.
    ///
    /// # Errors
    /// [`ErrorKind::Store`] if the connection was lost, which rolls back too.
    ///
    /// # Cancellation
    /// Dropping the future rolls back.
    pub async fn rollback(self) -> Result<()> {
        let failed = |failure: Failure| failure.during("roll back");
        let Open { session, aborted_by } = self.take().map_err(failed)?;
        roll_back(session, aborted_by.get()).await.map_err(failed)
    }

    /// Rolls back, and returns whether the connection was lost. One that we have closed for the
    /// handler's slow or panicking call is not, because a rerun would end in the same way.
    pub(super) async fn recover(self) -> bool {
        let Ok(Open { session, aborted_by }) = self.take() else { return false };
        session.check_open().is_ok() && roll_back(session, aborted_by.get()).await.is_err()
    }

    /// `proof` is a last statement that must change a row.
    pub(super) async fn try_commit(
        self,
        proof: Option<(&str, &[Value])>,
    ) -> Result<(), CommitError> {
        let undone = |failure: Failure| CommitError::RolledBack(failure.during("commit"));
        let open = self.take().map_err(undone)?;
        let was_open = open.session.check_open().is_ok();
        let checked = open.check(proof).await;
        let session = open.session;
        if let Err(failure) = checked {
            let is_lost = was_open && roll_back(session, Some(&failure)).await.is_err();
            let failure = if is_lost { failure.lost() } else { failure };
            return Err(CommitError::RolledBack(failure.during("commit after an error")));
        }
        let Err(failure) = session.control(Control::Commit).await else {
            session.release();
            return Ok(());
        };
        // The rollback alone proves nothing, because some clients report success without a server.
        if roll_back(session, Some(&failure)).await.is_ok() && failure.is_contention() {
            return Err(undone(failure));
        }
        Err(CommitError::Unknown(failure.in_doubt()))
    }

    /// Invalidates every `Tx`, so that none can reach the connection's next transaction.
    fn take(self) -> Result<Open<C>, Failure> {
        Arc::into_inner(self.open).ok_or_else(|| Failure::new("a statement is still running"))
    }
}

/// Closes the connection after an unexplained error, because its server may have become read-only.
async fn roll_back<C: Connection>(
    session: Session<C>,
    cause: Option<&Failure>,
) -> Result<(), Failure> {
    session.control(Control::Rollback).await?;
    if cause.is_none_or(Failure::is_contention) {
        session.release();
    }
    Ok(())
}

impl<C> Deref for Transaction<C> {
    type Target = Tx<C>;

    fn deref(&self) -> &Tx<C> {
        &self.tx
    }
}

impl<C> DerefMut for Transaction<C> {
    fn deref_mut(&mut self) -> &mut Tx<C> {
        &mut self.tx
    }
}

impl<C> fmt::Debug for Tx<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tx").finish_non_exhaustive()
    }
}

impl<C> fmt::Debug for Transaction<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}
