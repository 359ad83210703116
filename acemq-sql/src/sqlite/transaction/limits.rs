//! Transaction limits on SQLite. A statement that is left running would keep the write lock.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use sqlx::{
    SqlSafeStr as _, Sqlite, SqliteConnection, SqlitePool, sqlite::SqliteTransactionManager,
};
use sqlx_core::transaction::TransactionManager as _;

use crate::{
    database::Dialect as _, sqlite::SqliteDialect, transaction::limits::TransactionLimits,
};

/// How many virtual machine instructions run between two checks for cancellation.
const CHECK_INTERVAL: i32 = 10_000;

impl TransactionLimits<Sqlite> for SqliteDialect {
    const IS_REMOTE: bool = false;

    /// Set to interrupt the running statement. It exists only with a timeout, because it replaces
    /// the application's progress handler.
    type Scope = Option<Arc<AtomicBool>>;

    async fn begin(
        connection: &mut SqliteConnection,
        _: &SqlitePool,
        timeout: Option<Duration>,
    ) -> sqlx::Result<Self::Scope> {
        // Takes the write lock at once: a transaction that reads first cannot always write.
        SqliteTransactionManager::begin(connection, Some("BEGIN IMMEDIATE".into_sql_str())).await?;
        let scope: Self::Scope = timeout.map(|_| Arc::default());
        if let Some(cancelled) = scope.clone() {
            let proceed = move || !cancelled.load(Ordering::Relaxed);
            connection.lock_handle().await?.set_progress_handler(CHECK_INTERVAL, proceed);
        }
        Ok(scope)
    }

    async fn before_commit(
        connection: &mut SqliteConnection,
        _: &mut Self::Scope,
    ) -> sqlx::Result<bool> {
        Self::in_transaction(connection).await
    }

    async fn commit_if_open(
        connection: &mut SqliteConnection,
        _: &mut Self::Scope,
    ) -> sqlx::Result<bool> {
        let is_open = Self::in_transaction(connection).await?;
        if is_open {
            SqliteTransactionManager::commit(connection).await?;
        }
        Ok(is_open)
    }

    fn needs_restore(scope: &Self::Scope) -> bool {
        scope.is_some()
    }

    async fn restore(connection: &mut SqliteConnection, _: &Self::Scope) -> sqlx::Result<()> {
        connection.lock_handle().await?.remove_progress_handler();
        Ok(())
    }

    async fn cancel(_: &SqlitePool, scope: &Self::Scope) -> bool {
        if let Some(cancelled) = scope {
            cancelled.store(true, Ordering::Relaxed);
        }
        true
    }
}
