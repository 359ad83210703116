//! A handler's transaction on another client.
//!
//! acemq ends it with `COMMIT AND CHAIN` or `ROLLBACK AND CHAIN`. The client's own commit, which
//! reports success for an aborted transaction, only ever sees the empty one that follows.

use std::{sync::Arc, time::Duration};

use sqlx::Postgres;
use tokio::{runtime::Handle, time::timeout};

use super::pool::DriverPool;
use crate::{
    connection::{
        bridge::{NoTransaction, to_sqlx},
        link::Link,
        pool_state::{HandlerPermit, MAX_PERMIT_WAIT},
    },
    database::{
        driver::{Driver, Execute as _},
        transaction::Fault,
    },
    dialects::postgres::{
        run_if_in_transaction,
        transaction::{limits, sharing},
    },
    transaction::{
        guarded::RESTORE_TIMEOUT,
        owned::{OwnedTransaction, is_read_only},
    },
};

const ROLLBACK: &str = "ROLLBACK AND CHAIN";
/// Closes the connection of any client, even one that would return it to its pool.
const END_SESSION: &str = "SELECT pg_terminate_backend(pg_backend_pid())";

const BEGUN: &str = "only a transaction that has begun is lent";

/// Lets the handler timeout fire first, and leaves time for a saga's write after a short step.
const STATEMENT_MARGIN: Duration = Duration::from_secs(1);

#[expect(missing_debug_implementations, reason = "users cannot name it")]
pub struct Owned<D: Driver> {
    pool: DriverPool<D>,
    /// When the work in the transaction is cancelled, if ever.
    timeout: Option<Duration>,
    /// Set by `begin`.
    transaction: Option<D::Transaction>,
    /// Stands in for the transaction until then.
    not_begun: NoTransaction,
    /// The statements that commit.
    commit: &'static str,
    permit: Option<HandlerPermit>,
}

impl<D: Driver> Owned<D> {
    pub(super) fn new(
        pool: DriverPool<D>,
        timeout: Option<Duration>,
        permit: Option<HandlerPermit>,
    ) -> Self {
        Self {
            pool,
            timeout,
            transaction: None,
            not_begun: NoTransaction,
            commit: limits::COMMIT,
            permit,
        }
    }

    pub(super) fn transaction(&self) -> &D::Transaction {
        self.transaction.as_ref().unwrap_or_else(|| unreachable!("{BEGUN}"))
    }

    pub(super) fn transaction_mut(&mut self) -> &mut D::Transaction {
        self.transaction.as_mut().unwrap_or_else(|| unreachable!("{BEGUN}"))
    }

    /// Runs the statements that `sql` returns for the pool's settings, if there are any.
    async fn set_local(
        &mut self,
        sql: impl FnOnce(&limits::Settings) -> String,
    ) -> sqlx::Result<()> {
        let state = Arc::clone(&self.pool.state);
        // The rollback leaves a new transaction, without the snapshot and setting of these queries.
        let settings = limits::settings(&state, &mut self.link(), Some(ROLLBACK)).await?;
        let sql = sql(settings);
        // It starts with a semicolon, and PostgreSQL skips the empty statement.
        if sql.is_empty() { Ok(()) } else { self.link().script(&sql).await }
    }

    /// Returns whether the connection can be reused. The client would not learn that its savepoints
    /// have ended. The rollback is sent even then, to find out whether the connection is lost.
    async fn end_with_rollback(&mut self) -> sqlx::Result<bool> {
        let Some(transaction) = &mut self.transaction else { return Ok(false) };
        transaction.run_script(ROLLBACK).await.map_err(to_sqlx::<D::Transaction>)?;
        Ok(self.depth() == 1)
    }

    /// Returns the connection to the pool, without delaying the acknowledgement.
    fn release(self) {
        let (Some(transaction), Ok(runtime)) = (self.transaction, Handle::try_current()) else {
            return;
        };
        let permit = self.permit.map(|handler| handler.permit);
        runtime.spawn(async move {
            let _permit = permit;
            if !matches!(timeout(RESTORE_TIMEOUT, D::release(transaction)).await, Ok(Ok(()))) {
                tracing::warn!("cannot return a database connection to its pool; dropped it");
            }
        });
    }
}

impl<D: Driver> OwnedTransaction<Postgres> for Owned<D> {
    fn link(&mut self) -> Link<'_, Postgres> {
        match &mut self.transaction {
            Some(transaction) => Link::Driver(transaction),
            None => Link::Driver(&mut self.not_begun),
        }
    }

    async fn begin_with(&mut self, more: &str) -> sqlx::Result<()> {
        // Boxed, or its deeply nested future could exceed the recursion limit of the caller's crate.
        let begun = timeout(MAX_PERMIT_WAIT, Box::pin(self.pool.driver.begin_transaction())).await;
        let begun = begun.map_err(|_| sqlx::Error::PoolTimedOut)?;
        self.transaction = Some(begun.map_err(to_sqlx::<D::Transaction>)?);
        let timeout = self.timeout;
        self.set_local(|settings| limits::local_settings(settings, timeout) + more).await
    }

    async fn begin_shared(&mut self) -> sqlx::Result<()> {
        self.commit = sharing::COMMIT;
        self.begin_with(&sharing::after_begin()).await
    }

    async fn before_handler(&mut self) -> sqlx::Result<()> {
        let Some(timeout) = self.timeout else { return Ok(()) };
        self.set_local(|settings| match D::CLOSES_ON_DROP && limits::checks_connection(settings) {
            true => String::new(),
            false => {
                limits::local_statement_timeout(settings, timeout.saturating_add(STATEMENT_MARGIN))
            }
        })
        .await
    }

    fn depth(&mut self) -> usize {
        self.transaction.as_mut().map_or(0, |transaction| transaction.transaction_depth())
    }

    async fn before_commit(&mut self) -> sqlx::Result<bool> {
        Ok(self.depth() > 0 && run_if_in_transaction(&mut self.link(), "").await?)
    }

    async fn commit_if_open(mut self) -> sqlx::Result<bool> {
        let commit = self.commit;
        let is_committed =
            self.depth() > 0 && run_if_in_transaction(&mut self.link(), commit).await?;
        if is_committed {
            self.release();
        }
        Ok(is_committed)
    }

    async fn commit_if_marked(mut self) -> sqlx::Result<Option<Self>> {
        if self.depth() == 0 || !limits::commit_if_marked(&mut self.link()).await? {
            return Ok(Some(self));
        }
        self.release();
        Ok(None)
    }

    async fn commit(mut self) -> sqlx::Result<()> {
        self.link().script(limits::COMMIT).await?;
        self.release();
        Ok(())
    }

    async fn roll_back(mut self) {
        if self.end_with_rollback().await.unwrap_or(false) {
            self.release();
        }
    }

    async fn recover(mut self) -> bool {
        match self.end_with_rollback().await {
            Ok(true) => {}
            Ok(false) => return false,
            Err(error) => return Fault::of::<Postgres>(&error) == Fault::Lost,
        }
        let is_read_only = is_read_only(&mut self.link()).await;
        match is_read_only {
            Ok(false) => self.release(),
            // After a failover, the connection still leads to the former primary.
            Ok(true) => drop(self.link().script(END_SESSION).await),
            Err(_) => {}
        }
        false
    }

    async fn recover_from(self, error: &sqlx::Error) -> Fault {
        let fault = Fault::of::<Postgres>(error);
        if matches!(fault, Fault::Conflict | Fault::LockTimeout | Fault::ReadOnly) {
            self.recover().await;
        }
        fault
    }
}
