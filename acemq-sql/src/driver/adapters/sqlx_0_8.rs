//! sqlx 0.8 on PostgreSQL.

use std::{
    error::Error as StdError,
    ops::{Deref, DerefMut},
    ptr,
};

use acemq::BoxError;
use sqlx_core_0_8::{
    Error,
    error::DatabaseError,
    executor::Executor as _,
    pool::PoolConnection,
    query,
    row::Row as _,
    transaction::{Transaction, TransactionManager as _},
    value::ValueRef as _,
};
use sqlx_postgres_0_8::{
    PgArguments, PgConnection, PgDatabaseError, PgPool, PgRow, PgTransactionManager as Manager,
    Postgres,
};

use crate::{
    connection::pool_state::is_contended,
    database::{
        driver::{Driver, Execute},
        fault::displays_as,
        query::{Query, Row},
    },
};

impl Driver for PgPool {
    type Transaction = Open;

    async fn begin_transaction(&self) -> Result<Open, BoxError> {
        let mut open = Open { connection: self.acquire().await?, is_released: false };
        Manager::begin(&mut open, None).await?;
        Ok(open)
    }

    async fn release(mut open: Open) -> Result<(), BoxError> {
        Manager::commit(&mut open).await?;
        open.is_released = true;
        Ok(())
    }

    fn pool_size(&self) -> usize {
        self.options().get_max_connections() as usize
    }

    fn pool_id(&self) -> usize {
        ptr::from_ref(self.options()).addr()
    }

    fn is_exhausted(&self, error: &(dyn StdError + 'static)) -> bool {
        is_contended(self.pool_size(), self.size() as usize, self.num_idle())
            && displays_as(error, &Error::PoolTimedOut)
    }
}

/// Closes its connection unless it was released. sqlx's own transaction would wait for a running
/// statement, and stays open if `begin` is cancelled.
#[derive(Debug)]
pub struct Open {
    connection: PoolConnection<Postgres>,
    is_released: bool,
}

impl Deref for Open {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.connection
    }
}

impl DerefMut for Open {
    fn deref_mut(&mut self) -> &mut PgConnection {
        &mut self.connection
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if !self.is_released {
            self.connection.close_on_drop();
        }
    }
}

/// Implements [`Execute`] for a type that dereferences to the connection.
macro_rules! execute {
    ($type:ty) => {
        impl Execute for $type {
            async fn run_script(&mut self, sql: &str) -> Result<(), BoxError> {
                (&mut **self).execute(sql).await?;
                Ok(())
            }

            async fn run_query(&mut self, query: Query<'_>) -> Result<u64, BoxError> {
                Ok((&mut **self).execute(bound(query)).await?.rows_affected())
            }

            async fn fetch_rows(&mut self, query: Query<'_>) -> Result<Vec<Row>, BoxError> {
                (&mut **self).fetch_all(bound(query)).await?.iter().map(row).collect()
            }

            fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
                sqlstate(error)
            }

            fn transaction_depth(&mut self) -> usize {
                Manager::get_transaction_depth(self)
            }
        }
    };
}

execute!(Transaction<'_, Postgres>);
execute!(Open);

fn bound(query: Query<'_>) -> query::Query<'_, Postgres, PgArguments> {
    let unbound = query::query(query.sql).persistent(query.is_cacheable);
    query.values.iter().fold(unbound, |query, value| query.bind(value))
}

fn row(found: &PgRow) -> Result<Row, BoxError> {
    let mut row = Row::default();
    for index in 0..found.len() {
        let value = found.try_get_raw(index)?;
        row.push(value.type_info().oid().map(|oid| oid.0).zip(value.as_bytes().ok()));
    }
    Ok(row)
}

fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
    if let Some(Error::Io(_) | Error::Protocol(_)) = error.downcast_ref() {
        return Some("08006".to_owned());
    }
    let refusal = error.downcast_ref::<Box<dyn DatabaseError>>()?;
    Some(refusal.try_downcast_ref::<PgDatabaseError>()?.code().to_owned())
}
