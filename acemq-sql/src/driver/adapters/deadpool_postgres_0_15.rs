//! tokio-postgres 0.7 with deadpool-postgres 0.15.

use std::{error::Error as StdError, fmt, ops::Deref, ptr};

use acemq::BoxError;
use deadpool_postgres::{Client, Pool, Transaction};
use tokio_postgres::{
    self as postgres,
    error::DbError,
    types::{FromSql, ToSql, Type},
};

use super::DEADPOOL_TIMEOUT;
use crate::{
    connection::pool_state::is_contended,
    database::{
        driver::{Driver, Execute},
        fault::displays_as,
        query::{Query, Row},
    },
};

/// The client's errors that mean a lost connection. It exposes their kind only as text.
const LOST: [&str; 2] = ["connection closed", "error communicating with the server"];

impl Driver for Pool {
    type Transaction = Open;

    async fn begin_transaction(&self) -> Result<Open, BoxError> {
        let open = Open(Some(self.get().await?));
        open.batch_execute("BEGIN").await?;
        Ok(open)
    }

    async fn release(mut open: Open) -> Result<(), BoxError> {
        open.batch_execute("COMMIT").await?;
        open.0 = None;
        Ok(())
    }

    fn pool_size(&self) -> usize {
        self.status().max_size
    }

    fn pool_id(&self) -> usize {
        ptr::from_ref(self.manager()).addr()
    }

    fn is_exhausted(&self, error: &(dyn StdError + 'static)) -> bool {
        let status = self.status();
        is_contended(status.max_size, status.size, status.available)
            && displays_as(error, &DEADPOOL_TIMEOUT)
    }
}

/// Closes its connection unless it was released: deadpool would reuse it with the transaction open.
///
/// It has no `DerefMut`, because the client's `transaction` would then commit the handler's.
pub struct Open(Option<Client>);

impl Deref for Open {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.0.as_ref().unwrap_or_else(|| unreachable!("the connection is taken only on release"))
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        drop(self.0.take().map(Client::take));
    }
}

impl fmt::Debug for Open {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Open").finish_non_exhaustive()
    }
}

/// Implements [`Execute`] for a type, given its client.
///
/// It prepares no statement, because a pooler or the pool's `DISCARD ALL` would remove it without
/// telling the cache. A typed query takes one round trip as well.
macro_rules! execute {
    ($type:ty, |$it:ident| $client:expr) => {
        impl Execute for $type {
            async fn run_script(&mut self, sql: &str) -> Result<(), BoxError> {
                let $it = &*self;
                Ok($client.batch_execute(sql).await?)
            }

            async fn run_query(&mut self, query: Query<'_>) -> Result<u64, BoxError> {
                let $it = &*self;
                Ok($client.execute_typed(query.sql, &typed(query)).await?)
            }

            async fn fetch_rows(&mut self, query: Query<'_>) -> Result<Vec<Row>, BoxError> {
                let $it = &*self;
                $client.query_typed(query.sql, &typed(query)).await?.iter().map(row).collect()
            }

            fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
                sqlstate(error)
            }
        }
    };
}

execute!(Open, |open| open);
execute!(Transaction<'_>, |transaction| transaction.client());
execute!(postgres::Transaction<'_>, |transaction| transaction.client());

type Parameter<'q> = &'q (dyn ToSql + Sync);

fn typed(query: Query<'_>) -> Vec<(Parameter<'_>, Type)> {
    query.values.iter().map(|value| (value as Parameter<'_>, Type::TEXT)).collect()
}

fn row(found: &postgres::Row) -> Result<Row, BoxError> {
    let mut row = Row::default();
    for index in 0..found.len() {
        row.push(found.try_get::<_, Option<Raw<'_>>>(index)?.map(|raw| (raw.0, raw.1)));
    }
    Ok(row)
}

/// A column of any type.
struct Raw<'r>(u32, &'r [u8]);

impl<'r> FromSql<'r> for Raw<'r> {
    fn from_sql(kind: &Type, value: &'r [u8]) -> Result<Self, BoxError> {
        Ok(Self(kind.oid(), value))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
    if let Some(refusal) = error.downcast_ref::<DbError>() {
        return Some(refusal.code().code().to_owned());
    }
    let is_lost = error.is::<postgres::Error>() && LOST.contains(&error.to_string().as_str());
    is_lost.then(|| "08006".to_owned())
}
