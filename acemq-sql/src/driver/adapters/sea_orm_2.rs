//! SeaORM 2 on PostgreSQL.

use std::{error::Error as StdError, ops::Deref, ptr};

use acemq::BoxError;
use sea_orm::{
    ConnAcquireErr, ConnectionTrait as _, DatabaseConnection, DatabaseConnectionType,
    DatabaseTransaction, DbBackend, QueryResult, RuntimeErr, Statement, TransactionTrait as _,
};
use sqlx::{PgPool, Row as _, ValueRef as _};

use crate::{
    connection::pool_state::is_pool_contended,
    database::{
        driver::{Driver, Execute},
        fault::last_debug,
        query::{Query, Row},
    },
};

const NOT_POSTGRES: &str = "the SeaORM connection does not lead to PostgreSQL";

impl Driver for DatabaseConnection {
    type Transaction = Open;

    // SeaORM does not expose a transaction's connection. Dropping one queues a rollback.
    const CLOSES_ON_DROP: bool = false;

    async fn begin_transaction(&self) -> Result<Open, BoxError> {
        pool(self).ok_or(NOT_POSTGRES)?;
        Ok(Open(self.begin().await?))
    }

    async fn release(open: Open) -> Result<(), BoxError> {
        Ok(open.0.commit().await?)
    }

    fn pool_size(&self) -> usize {
        pool(self).map_or(1, |pool| pool.options().get_max_connections() as usize)
    }

    fn pool_id(&self) -> usize {
        pool(self).map_or(0, |pool| ptr::from_ref(pool.options()).addr())
    }

    fn is_exhausted(&self, error: &(dyn StdError + 'static)) -> bool {
        matches!(error.downcast_ref(), Some(ConnAcquireErr::Timeout))
            && pool(self).is_some_and(is_pool_contended)
    }
}

/// SeaORM's getter panics for another database.
fn pool(database: &DatabaseConnection) -> Option<&PgPool> {
    matches!(database.inner, DatabaseConnectionType::SqlxPostgresPoolConnection(_))
        .then(|| database.get_postgres_connection_pool())
}

/// Lends the transaction only by reference, through which it cannot be committed.
#[derive(Debug)]
pub struct Open(DatabaseTransaction);

impl Deref for Open {
    type Target = DatabaseTransaction;

    fn deref(&self) -> &DatabaseTransaction {
        &self.0
    }
}

/// Implements [`Execute`] for a type that is or dereferences to the transaction. SeaORM's methods
/// take a shared reference, so applications often have only that.
macro_rules! execute {
    ($type:ty) => {
        impl Execute for $type {
            async fn run_script(&mut self, sql: &str) -> Result<(), BoxError> {
                self.execute_unprepared(sql).await?;
                Ok(())
            }

            async fn run_query(&mut self, query: Query<'_>) -> Result<u64, BoxError> {
                Ok(self.execute_raw(bound(query)).await?.rows_affected())
            }

            async fn fetch_rows(&mut self, query: Query<'_>) -> Result<Vec<Row>, BoxError> {
                self.query_all_raw(bound(query)).await?.iter().map(row).collect()
            }

            fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
                sqlstate(error)
            }

            fn transaction_depth(&mut self) -> usize {
                usize::from(self.get_database_backend() == DbBackend::Postgres)
            }
        }
    };
}

execute!(DatabaseTransaction);
execute!(&DatabaseTransaction);
execute!(Open);

fn bound(query: Query<'_>) -> Statement {
    let values = query.values.iter().map(|value| value.as_str().into());
    Statement::from_sql_and_values(DbBackend::Postgres, query.sql, values)
}

fn row(found: &QueryResult) -> Result<Row, BoxError> {
    let found = found.try_as_pg_row().ok_or(NOT_POSTGRES)?;
    let mut row = Row::default();
    for index in 0..found.len() {
        let value = found.try_get_raw(index)?;
        row.push(value.type_info().oid().map(|oid| oid.0).zip(value.as_bytes().ok()));
    }
    Ok(row)
}

fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
    let Some(RuntimeErr::SqlxError(error)) = error.downcast_ref() else {
        return nested_code(error);
    };
    match &**error {
        sqlx::Error::Io(_) | sqlx::Error::Protocol(_) => Some("08006".to_owned()),
        error => Some(error.as_database_error()?.code()?.into_owned()),
    }
}

/// The SQLSTATE inside the `TransactionError` of SeaORM's `transaction` helper, which has no source.
fn nested_code(error: &dyn StdError) -> Option<String> {
    let debug = last_debug(error)?;
    let (_, nested) = debug.split_once("Transaction( ")?;
    // The client's own error, or that of a store's statement.
    let (_, code) = ["PgDatabaseError { severity: Error, code: \"", "Refusal { code: \""]
        .iter()
        .find_map(|fields| nested.split_once(fields))?;
    Some(code.split_once('"')?.0.to_owned())
}
