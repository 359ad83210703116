//! A pooled connection that closes if dropped during a transaction.

use std::ops::{Deref, DerefMut};

use sqlx::{Pool, SqlSafeStr, pool::PoolConnection};
use sqlx_core::transaction::TransactionManager;

use super::dialect::{Fault, TransactionDialect};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    session::close_idle,
    statement::Statement,
};

/// Goes back to the pool only once its transaction has ended. Dropped before, it is closed, and
/// the database rolls back: sqlx's own `begin`, cut short, could leave a transaction open on a
/// connection that goes back, and a statement cut short could leave it out of step.
pub(crate) struct Guarded<DB: SqlDatabase> {
    pool: Pool<DB>,
    connection: PoolConnection<DB>,
    ended: bool,
}

impl<DB: SqlDatabase> Guarded<DB> {
    pub(crate) async fn open(pool: &Pool<DB>) -> sqlx::Result<Self> {
        Ok(Self { pool: pool.clone(), connection: pool.acquire().await?, ended: false })
    }

    pub(crate) async fn begin(&mut self) -> sqlx::Result<()> {
        let begin = DialectOf::<DB>::BEGIN.map(SqlSafeStr::into_sql_str);
        DB::TransactionManager::begin(&mut self.connection, begin).await
    }

    /// How many transactions are open on it, savepoints being transactions within.
    pub(crate) fn depth(&self) -> usize {
        DB::TransactionManager::get_transaction_depth(&self.connection)
    }

    /// Where it fails, the connection is closed.
    pub(crate) async fn commit(mut self) -> sqlx::Result<()> {
        DB::TransactionManager::commit(&mut self.connection).await?;
        self.ended = true;
        Ok(())
    }

    /// Where it fails, the connection is closed, and that is a rollback, too.
    pub(crate) async fn roll_back(mut self) {
        self.ended = self.end().await.is_ok();
    }

    /// Rolls back after a failure. The connection is closed if its server has become read-only.
    pub(crate) async fn recover(mut self) {
        match self.reset().await {
            Ok(true) => self.ended = true,
            Ok(false) => close_idle(&self.pool),
            Err(_) => {}
        }
    }

    /// Classifies the error of one of our own statements, and rolls back or closes the connection.
    pub(crate) async fn recover_from(self, error: &sqlx::Error) -> Fault {
        let fault = Fault::of::<DB>(error);
        match fault {
            Fault::Conflict | Fault::LockTimeout => self.recover().await,
            Fault::ReadOnly => close_idle(&self.pool),
            Fault::Lost | Fault::Other => {}
        }
        fault
    }

    /// Rolls back, and returns whether the session can write.
    async fn reset(&mut self) -> sqlx::Result<bool> {
        self.end().await?;
        let Some(sql) = DialectOf::<DB>::AFTER_FAILURE else { return Ok(true) };
        let statement = Statement::new(&sql.into()).in_one_piece();
        let rows = DialectOf::<DB>::fetch(&mut self.connection, statement).await?;
        Ok(rows.first().and_then(|row| DialectOf::<DB>::integer(row, 0)) != Some(1))
    }

    async fn end(&mut self) -> sqlx::Result<()> {
        while self.depth() > 0 {
            DB::TransactionManager::rollback(&mut self.connection).await?;
        }
        Ok(())
    }
}

impl<DB: SqlDatabase> Deref for Guarded<DB> {
    type Target = DB::Connection;

    fn deref(&self) -> &DB::Connection {
        &self.connection
    }
}

impl<DB: SqlDatabase> DerefMut for Guarded<DB> {
    fn deref_mut(&mut self) -> &mut DB::Connection {
        &mut self.connection
    }
}

impl<DB: SqlDatabase> Drop for Guarded<DB> {
    fn drop(&mut self) {
        if !self.ended {
            self.connection.close_on_drop();
        }
    }
}
