//! The checkpoint and the handler's writes in one transaction.

use std::{error::Error as StdError, time::Duration};

use acemq::{CommitError, Result, TransactionClaim, TransactionalCheckpointStore};

use super::{SqlStreamCheckpoints, check_names, signed_offset};
use crate::{
    connection::{failure::failed, link::Link},
    database::{
        DialectOf, SqlDatabase,
        transaction::{Fault, TransactionDialect},
    },
    sql::{
        checkpoints::CheckpointsSql,
        statement::{Planned, Statement},
    },
    transaction::{
        finish, first_use::check_source, owned::OwnedTransaction as _, source::TransactionSource,
    },
};

/// Bounds the retries after a deadlock, a serialization failure or a failover.
const MAX_ATTEMPTS: usize = 3;

impl<DB: SqlDatabase, D: TransactionSource<DB>> TransactionalCheckpointStore
    for SqlStreamCheckpoints<DB, D>
{
    type Transaction = D::Transaction;
    type Hold = D::Hold;

    async fn begin(
        &self,
        stream: &str,
        reader: &str,
        offset: u64,
        wait: Duration,
    ) -> Result<TransactionClaim<D::Transaction, D::Hold>> {
        check_names(stream, reader)?;
        let offset = signed_offset(offset)?;
        let context = || {
            self.table.context(&format!(
                "move reader {reader:?} of {stream:?} to {offset} in a transaction"
            ))
        };
        check_source(&self.table, &self.source).await?;
        let write_permit = self.write_lock.acquire().await;
        let mut tries = 1..=MAX_ATTEMPTS;
        loop {
            let connection = self.source.acquire(self.table.pool(), self.handler_timeout).await;
            let mut connection = connection.map_err(failed(context))?;
            let sql = self.table.sql_on(&mut connection.link()).await?;
            match self.advance(&mut connection, &sql, (stream, reader), offset, wait).await {
                Ok(true) => {
                    connection.before_handler().await.map_err(failed(context))?;
                    let (transaction, hold) = D::lend(connection, write_permit);
                    return Ok(TransactionClaim::Owned { transaction, hold });
                }
                Ok(false) => {
                    connection.roll_back().await;
                    return Ok(TransactionClaim::AlreadyConfirmed);
                }
                Err(error) => match connection.recover_from(&error).await {
                    // Another transaction holds the row lock.
                    Fault::LockTimeout => return Ok(TransactionClaim::InProgress),
                    Fault::Conflict | Fault::ReadOnly | Fault::Lost if tries.next().is_some() => {}
                    _ => return Err(failed(context)(error)),
                },
            }
        }
    }

    async fn commit(&self, hold: D::Hold, transaction: D::Transaction) -> Result<(), CommitError> {
        let context = || self.table.context("commit the handler's writes and the checkpoint");
        finish::commit::<DB, D>(hold, transaction, context).await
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

    fn set_handler_timeout(&mut self, timeout: Duration) {
        self.handler_timeout = Some(timeout);
    }
}

impl<DB: SqlDatabase, D: TransactionSource<DB>> SqlStreamCheckpoints<DB, D> {
    /// Begins a transaction and advances the checkpoint in it. Returns `false` if the checkpoint
    /// has already reached `offset`.
    async fn advance(
        &self,
        connection: &mut D::Owned,
        sql: &CheckpointsSql,
        reader: (&str, &str),
        offset: i64,
        wait: Duration,
    ) -> sqlx::Result<bool> {
        let planned = |it: Statement| self.table.plan(it, Planned::Inlined);
        let advance = || planned(DialectOf::<DB>::advance_row(sql, reader, offset, wait));
        connection.begin().await?;
        let connection = &mut connection.link();
        if changes_one(connection, advance()).await? {
            return Ok(true);
        }
        // Either the checkpoint has reached the offset, or its row is missing.
        let create = planned(DialectOf::<DB>::create_row(sql, reader, wait));
        changes_one(connection, create).await?;
        changes_one(connection, advance()).await
    }
}

async fn changes_one<DB: SqlDatabase>(
    link: &mut Link<'_, DB>,
    statement: Statement,
) -> sqlx::Result<bool> {
    if DialectOf::<DB>::SELECTS_COUNT {
        Ok(link.fetch(statement).await?.is_one())
    } else {
        Ok(link.run(statement).await? == 1)
    }
}
