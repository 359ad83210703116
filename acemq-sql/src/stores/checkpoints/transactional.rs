//! The checkpoint and the handler's writes in one transaction.

use std::{error::Error as StdError, time::Duration};

use acemq::{CommitError, Result, TransactionClaim, TransactionalCheckpointStore};

use super::{SqlStreamCheckpoints, check_names, signed_offset};
use crate::{
    connection::link::Link,
    database::{DialectOf, SqlDatabase, transaction::TransactionDialect},
    sql::{
        checkpoints::CheckpointsSql,
        statement::{Planned, Statement},
    },
    transaction::{
        life_cycle::{self, Recovery},
        owned::OwnedTransaction as _,
        source::TransactionSource,
    },
};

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
        let mut opening =
            self.transactions.open(&self.table, self.handler_timeout, &context).await?;
        loop {
            let (mut connection, sql) = opening.connect().await?;
            match self.advance(&mut connection, &sql, (stream, reader), offset, wait).await {
                Ok(true) => {
                    let (transaction, hold) = opening.lend(connection).await?;
                    return Ok(TransactionClaim::Owned { transaction, hold });
                }
                Ok(false) => {
                    connection.roll_back().await;
                    return Ok(TransactionClaim::AlreadyConfirmed);
                }
                Err(error) => match opening.recover(connection, error).await? {
                    Recovery::Retry => {}
                    Recovery::InProgress => return Ok(TransactionClaim::InProgress),
                },
            }
        }
    }

    async fn commit(&self, hold: D::Hold, transaction: D::Transaction) -> Result<(), CommitError> {
        let context = || self.table.context("commit the handler's writes and the checkpoint");
        life_cycle::commit::<DB, D>(&hold, transaction, context, async {}).await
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
        let planned = |statement: Statement| self.table.plan(statement, Planned::Inlined);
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
