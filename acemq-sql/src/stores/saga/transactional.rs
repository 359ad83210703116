//! Commits a step's writes and the saga's progress in one transaction.

use std::{error::Error as StdError, time::Duration};

use acemq::{CommitError, Error, ErrorKind, Result, SagaClaim, SagaWrite, TransactionalSagaStore};

use super::{SqlSagaStore, store::write_statement};
use crate::{
    connection::failure::failed,
    database::SqlDatabase,
    sql::statement::Planned,
    transaction::{
        finish, first_use::check_source, owned::OwnedTransaction as _, source::TransactionSource,
    },
};

impl<DB: SqlDatabase, D: TransactionSource<DB>> TransactionalSagaStore for SqlSagaStore<DB, D> {
    type Transaction = D::Transaction;
    type Hold = D::Hold;

    async fn open(&self) -> Result<(D::Transaction, D::Hold)> {
        self.open_for_step(None).await
    }

    async fn open_with_timeout(&self, timeout: Duration) -> Result<(D::Transaction, D::Hold)> {
        self.open_for_step(Some(timeout)).await
    }

    async fn commit(
        &self,
        hold: D::Hold,
        transaction: D::Transaction,
        claim: &SagaClaim,
        write: &SagaWrite,
    ) -> Result<bool, CommitError> {
        let context = || self.table.context(&format!("commit a step of saga {}", claim.key()));
        let rolled_back = CommitError::RolledBack;
        let misused =
            |how: &str| rolled_back(Error::new(ErrorKind::Config, format!("{}: {how}", context())));
        let Some(mut connection) = D::take_returned(&hold, transaction) else {
            return Err(misused("the step returned another step's transaction"));
        };
        if connection.depth() > 1 {
            return Err(misused(
                "the step left a savepoint open; commit or drop what `begin` returns",
            ));
        }
        // This fails if an earlier error has aborted the transaction on PostgreSQL.
        match connection.before_commit().await {
            Ok(true) => {}
            Ok(false) => {
                let text = format!(
                    "{}: the step has ended the transaction with COMMIT, ROLLBACK or an implicit \
                     commit; its writes may be partially committed",
                    context()
                );
                return Err(CommitError::Unknown(Error::new(ErrorKind::Config, text)));
            }
            Err(cause) => return Err(rolled_back(failed(context)(cause))),
        }
        let prepared = self.table.sql_on(&mut connection.link()).await.map_err(rolled_back)?;
        prepared.check::<DB>(claim.key(), &write.state).map_err(rolled_back)?;
        let statement = write_statement(&prepared, claim, write);
        let statement = self.table.plan(statement, Planned::Uncached);
        let written = connection.link().run(statement).await;
        if written.map_err(|cause| rolled_back(failed(context)(cause)))? != 1 {
            connection.roll_back().await;
            return Ok(false);
        }
        connection.commit().await.map_err(|cause| finish::commit_error::<DB>(cause, context))?;
        Ok(true)
    }

    async fn roll_back(&self, hold: D::Hold) {
        self.recover(hold).await;
    }

    async fn recover(&self, hold: D::Hold) -> bool {
        finish::roll_back::<DB, D>(hold, self.table.table()).await
    }

    fn is_conflict(&self, error: &(dyn StdError + 'static)) -> bool {
        finish::is_conflict::<DB, D>(error)
    }

    fn is_contention(&self, error: &(dyn StdError + 'static)) -> bool {
        finish::is_contention(error, &self.source, self.table.pool())
    }
}

impl<DB: SqlDatabase, D: TransactionSource<DB>> SqlSagaStore<DB, D> {
    async fn open_for_step(&self, timeout: Option<Duration>) -> Result<(D::Transaction, D::Hold)> {
        let context = || self.table.context("begin a step's transaction");
        check_source(&self.table, &self.source).await?;
        let write_permit = self.write_lock.acquire().await;
        let connection = self.source.acquire(self.table.pool(), timeout).await;
        let mut connection = connection.map_err(failed(context))?;
        self.table.sql_on(&mut connection.link()).await?;
        connection.begin().await.map_err(failed(context))?;
        connection.before_handler().await.map_err(failed(context))?;
        Ok(D::lend(connection, write_permit))
    }
}
