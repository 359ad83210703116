//! Commits a step's writes and the saga's progress in one transaction.

use std::{error::Error as StdError, time::Duration};

use acemq::{CommitError, Result, SagaClaim, SagaWrite, TransactionalSagaStore};

use super::{SqlSagaStore, store::write_statement};
use crate::{
    connection::failure::{failed, failed_in_transaction},
    database::SqlDatabase,
    sql::statement::Planned,
    transaction::{life_cycle, owned::OwnedTransaction as _, source::TransactionSource},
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
        let mut connection = life_cycle::take_back::<DB, D>(&hold, transaction, "step", context)?;
        // This fails if an earlier error has aborted the transaction on PostgreSQL.
        match connection.before_commit().await {
            Ok(true) => {}
            Ok(false) => {
                return Err(CommitError::Unknown(life_cycle::already_ended(context(), "step")));
            }
            Err(cause) => return Err(rolled_back(failed(context)(cause))),
        }
        let prepared = self.table.sql_on(&mut connection.link()).await.map_err(rolled_back)?;
        prepared.check::<DB>(claim.key(), &write.state).map_err(rolled_back)?;
        let statement = write_statement(&prepared, claim, write);
        let statement = self.table.plan(statement, Planned::Uncached);
        let written = connection.link().run(statement).await;
        let written = written.map_err(failed_in_transaction("SELECT and UPDATE", context));
        if written.map_err(rolled_back)? != 1 {
            connection.roll_back().await;
            return Ok(false);
        }
        connection
            .commit()
            .await
            .map_err(|cause| life_cycle::commit_error::<DB>(cause, context))?;
        Ok(true)
    }

    async fn roll_back(&self, hold: D::Hold) {
        self.recover(hold).await;
    }

    async fn recover(&self, hold: D::Hold) -> bool {
        life_cycle::roll_back::<DB, D>(hold, self.table.table()).await
    }

    fn is_conflict(&self, error: &(dyn StdError + 'static)) -> bool {
        life_cycle::is_conflict::<DB, D>(error)
    }

    fn is_contention(&self, error: &(dyn StdError + 'static)) -> bool {
        life_cycle::is_contention(error, &self.transactions.source, self.table.pool())
    }
}

impl<DB: SqlDatabase, D: TransactionSource<DB>> SqlSagaStore<DB, D> {
    async fn open_for_step(&self, timeout: Option<Duration>) -> Result<(D::Transaction, D::Hold)> {
        let context = || self.table.context("begin a step's transaction");
        let opening = self.transactions.open(&self.table, timeout, &context).await?;
        let (mut connection, _) = opening.connect().await?;
        connection.begin().await.map_err(failed(context))?;
        opening.lend(connection).await
    }
}
