//! Transactions: the part that runs statements, and the wrapper that lets an application commit.

use std::{
    fmt,
    ops::{Deref, DerefMut},
    sync::OnceLock,
};

use super::{
    connection::{Connection, Control, Value},
    failure::Failure,
    pool::Session,
};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    error::{Error, Result},
    handler::CommitError,
};

/// The last statement of a transaction, with its values. It must change a row.
pub(super) type Proof = (String, Vec<Value>);

/// An open transaction, as a handler receives it.
///
/// An error aborts the transaction even if you ignore it, as on PostgreSQL. To continue after an
/// error that undoes only its statement, handle it inside [`call`](Self::call). Return any other,
/// such as a deadlock, or the later writes may commit without the earlier ones. Do not run `COMMIT`,
/// `ROLLBACK` or a statement that commits implicitly.
///
/// # Cancellation
/// Dropping a method's future closes the connection, which rolls back.
pub struct Tx<C> {
    session: Session<C>,
    /// Databases differ in how much an error undoes, so nothing commits after one.
    aborted_by: OnceLock<Failure>,
    proof: Option<Proof>,
}

impl<C: Connection> Tx<C> {
    /// Takes a session whose transaction has begun.
    pub(super) fn new(session: Session<C>, proof: Option<Proof>) -> Self {
        Self { session, aborted_by: OnceLock::new(), proof }
    }

    /// Runs a statement with one `?` for each value, and returns the number of rows that it changed.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn execute(&mut self, sql: &str, values: &[Value]) -> Result<u64> {
        self.usable()?.execute(sql, values).await.map_err(|failure| self.fail(failure))
    }

    /// Runs a query with one `?` for each value, and returns its rows as text. `NULL` is empty.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn query(&mut self, sql: &str, values: &[Value]) -> Result<Vec<Vec<String>>> {
        self.usable()?.query(sql, values).await.map_err(|failure| self.fail(failure))
    }

    /// Runs `call` with your own client, on the connection's thread.
    ///
    /// # Errors
    /// [`ErrorKind::Store`] if this or an earlier call has failed, panicked or exceeded the
    /// [timeout](super::Database::timeout); [`Error::get_ref`] has the client's error.
    pub async fn call<T: Send + 'static>(
        &mut self,
        call: impl AsyncFnOnce(&mut C) -> Result<T, C::Error> + Send + 'static,
    ) -> Result<T> {
        self.usable()?.call(call).await.map_err(|failure| self.fail(failure))
    }

    /// Keeps the transaction from committing.
    pub(super) fn abort(&self, cause: &str) {
        let _ = self.aborted_by.set(Failure::new(cause));
    }

    fn usable(&self) -> Result<&Session<C>> {
        match self.aborted_by.get() {
            Some(failure) => Err(failure.clone().during("use a transaction after this error")),
            None => Ok(&self.session),
        }
    }

    fn fail(&self, failure: Failure) -> Error {
        self.aborted_by.get_or_init(|| failure).clone().during("run a statement")
    }

    async fn check(&self) -> Result<(), Failure> {
        if let Some(failure) = self.aborted_by.get() {
            return Err(failure.clone());
        }
        if let Some((sql, values)) = &self.proof
            && self.session.execute(sql, values).await? == 0
        {
            return Err(Failure::new(
                "the handler or the database has rolled the transaction back",
            ));
        }
        self.session.check_open()
    }

    /// Rolls back, and returns whether the connection was lost. One that we have closed for the
    /// handler's slow or panicking call is not, because a rerun would end in the same way.
    pub(super) async fn recover(self) -> bool {
        let Self { session, aborted_by, .. } = self;
        session.check_open().is_ok() && roll_back(session, aborted_by.get()).await.is_err()
    }

    pub(super) async fn try_commit(self) -> Result<(), CommitError> {
        let was_open = self.session.check_open().is_ok();
        let checked = self.check().await;
        let session = self.session;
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
            return Err(CommitError::RolledBack(failure.during("commit")));
        }
        Err(CommitError::Unknown(failure.in_doubt()))
    }
}

/// A transaction from [`Database::begin`](super::Database::begin). It dereferences to a [`Tx`], so a
/// test can pass it to a handler. Dropping it closes its connection, which rolls back.
#[must_use = "dropping a transaction rolls it back"]
pub struct Transaction<C> {
    pub(super) tx: Tx<C>,
}

impl<C: Connection> Transaction<C> {
    /// Commits, and returns the connection to the pool.
    ///
    /// # Errors
    /// [`ErrorKind::Store`] if it was rolled back, after an earlier error or by
    /// [contention](Connection::is_contention). [`ErrorKind::InDoubt`] for any other failure.
    ///
    /// # Cancellation
    /// If the future is dropped, the transaction may have committed.
    pub async fn commit(self) -> Result<()> {
        let committed = self.tx.try_commit().await;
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
        let Tx { session, aborted_by, .. } = self.tx;
        roll_back(session, aborted_by.get()).await.map_err(|failure| failure.during("roll back"))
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
