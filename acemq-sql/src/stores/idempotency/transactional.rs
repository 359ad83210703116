//! The claim, the handler's writes and the confirmation in one transaction.

use std::{error::Error as StdError, time::Duration};

use acemq::{
    CommitError, IdempotencyStore, Result, TransactionClaim, TransactionalStore,
    idempotency::{TypedClaim, TypedKey},
};

use super::{KeyRow, SqlIdempotency, check_key};
use crate::{
    connection::failure::failed,
    database::{
        DialectOf, SqlDatabase,
        transaction::{Fault, TransactionDialect},
    },
    sql::{
        idempotency::IdempotencySql,
        statement::{Planned, Statement},
        time::micros,
    },
    transaction::{
        finish, first_use::check_source, owned::OwnedTransaction as _, source::TransactionSource,
    },
};

/// Bounds the retries after a deadlock, a serialization failure, a failover or a lost connection.
const MAX_ATTEMPTS: usize = 3;

/// The state of a key before this claim. An expired key counts as `Nothing`.
enum Found {
    Nothing,
    /// With its tag.
    Confirmed(Option<String>),
    Claimed,
}

impl<DB: SqlDatabase, D: TransactionSource<DB>> TransactionalStore for SqlIdempotency<DB, D> {
    type Transaction = D::Transaction;
    type Hold = D::Hold;

    async fn begin(
        &self,
        key: &str,
        wait: Duration,
    ) -> Result<TransactionClaim<D::Transaction, D::Hold>> {
        let claim = self.begin_typed(&TypedKey::untyped(key), wait).await?;
        Ok(claim.unwrap_or(TransactionClaim::AlreadyConfirmed))
    }

    async fn begin_typed(
        &self,
        typed: &TypedKey,
        wait: Duration,
    ) -> TypedClaim<TransactionClaim<D::Transaction, D::Hold>> {
        let key = typed.key();
        check_key(key)?;
        let context = || self.table.context(&format!("claim key {key:?} in a transaction"));
        check_source(&self.table, &self.source).await?;
        let write_permit = self.write_lock.acquire().await;
        let mut tries = 1..=MAX_ATTEMPTS;
        loop {
            let connection = self.source.acquire(self.table.pool(), self.handler_timeout).await;
            let mut connection = connection.map_err(failed(context))?;
            let sql = self.table.sql_on(&mut connection.link()).await?;
            let found = match self.claim_in(&mut connection, &sql, typed, wait).await {
                Ok(found) => found,
                Err(error) => {
                    let fault = connection.recover_from(&error).await;
                    match fault {
                        // Another transaction holds the row lock.
                        Fault::LockTimeout => return Ok(Ok(TransactionClaim::InProgress)),
                        Fault::Conflict | Fault::ReadOnly | Fault::Lost
                            if tries.next().is_some() =>
                        {
                            continue;
                        }
                        _ => return Err(failed(context)(error)),
                    }
                }
            };
            return Ok(match found {
                Found::Nothing => {
                    connection.before_handler().await.map_err(failed(context))?;
                    let (transaction, hold) = D::lend(connection, write_permit);
                    Ok(TransactionClaim::Owned { transaction, hold })
                }
                Found::Confirmed(tag) => {
                    // After a crash, PostgreSQL shows commits that its synchronous standby lacks.
                    // Committing the row lock waits until the standby has them.
                    connection.commit().await.map_err(failed(context))?;
                    typed.check(tag.as_deref()).map(|()| TransactionClaim::AlreadyConfirmed)
                }
                Found::Claimed => {
                    connection.roll_back().await;
                    Ok(TransactionClaim::InProgress)
                }
            });
        }
    }

    async fn commit(&self, hold: D::Hold, transaction: D::Transaction) -> Result<(), CommitError> {
        let context = || self.table.context("commit the handler's writes and the key");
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

    fn pool_size(&self) -> Option<usize> {
        self.source.pool_size(self.table.pool())
    }

    async fn check(&self) -> Result<()> {
        self.table.inspected("inspect the table").await?;
        check_source(&self.table, &self.source).await
    }

    fn retention(&self) -> Option<Duration> {
        IdempotencyStore::retention(self)
    }
}

impl<DB: SqlDatabase, D: TransactionSource<DB>> SqlIdempotency<DB, D> {
    /// Begins a transaction and confirms the key in it, unless the key is claimed or confirmed.
    async fn claim_in(
        &self,
        connection: &mut D::Owned,
        sql: &IdempotencySql,
        key: &TypedKey,
        wait: Duration,
    ) -> sqlx::Result<Found> {
        let (key, tag) = (key.key(), key.tag().unwrap_or_default());
        let (sql, retention) = (&sql.in_transaction, micros(self.retention));
        let planned = |it: Statement| self.table.plan(it, Planned::Inlined);
        connection.begin().await?;
        let insert = DialectOf::<DB>::claim_row(sql, key, self.name.token(), retention, wait);
        if connection.link().fetch(planned(insert.text(tag))).await?.is_one() {
            return Ok(Found::Nothing);
        }
        let select = DialectOf::<DB>::lock_row(sql, key, wait);
        let rows = connection.link().fetch(planned(select)).await?;
        let Some(row) = rows.first().map(KeyRow::read) else {
            // The row was just purged or released. The next attempt can claim the key.
            return Ok(Found::Claimed);
        };
        if !row.expired {
            return Ok(if row.confirmed { Found::Confirmed(row.tag) } else { Found::Claimed });
        }
        let confirm = self.table.statement(&sql.confirm).text(key).integer(retention).text(tag);
        connection.link().run(confirm).await?;
        if !row.confirmed {
            self.warn_about_takeover(key);
        }
        Ok(Found::Nothing)
    }
}
