//! diesel-async 0.10 with its deadpool pool.

use std::{
    error::Error as StdError,
    fmt,
    ops::{Deref, DerefMut},
    ptr,
};

use acemq::BoxError;
use diesel::{
    deserialize::{self, QueryableByName},
    pg::Pg,
    query_builder::{BoxedSqlQuery, SqlQuery},
    result::{DatabaseErrorKind, Error},
    row::{Field as _, NamedRow},
    sql_types::Text,
};
use diesel_async::{
    AnsiTransactionManager as Manager, AsyncPgConnection, RunQueryDsl, SimpleAsyncConnection as _,
    TransactionManager as _,
    pooled_connection::deadpool::{Object, Pool},
};

use super::DEADPOOL_TIMEOUT;
use crate::{
    connection::pool_state::is_contended,
    database::{
        driver::{Driver, Execute},
        fault::{displays_as, last_debug},
        query::{Query, Row},
    },
};

const RELEASED: &str = "the connection is taken only on release";

/// The fields of Diesel's `DatabaseError` in its `Debug` output, which lacks the SQLSTATE: the kind,
/// and for other errors the server's message, which we know only in English.
/// Each pattern runs up to a quote, so that an application's message with the same start is no match.
const HIDDEN: [(&str, &str); 9] = [
    (r#"SerializationFailure, ""#, "40001"),
    (r#"ReadOnlyTransaction, ""#, "25006"),
    (r#"Unknown, "deadlock detected""#, "40P01"),
    (r#"Unknown, "canceling statement due to lock timeout""#, "55P03"),
    (r#"Unknown, "could not obtain lock on relation \""#, "55P03"),
    (r#"Unknown, "could not obtain lock on row in relation \""#, "55P03"),
    (r#"Unknown, "could not extend file \""#, "53100"),
    (r#"Unknown, "out of memory""#, "53200"),
    (r#"Unknown, "out of shared memory""#, "53200"),
];

impl Driver for Pool<AsyncPgConnection> {
    type Transaction = Open;

    // A connection that was made from a tokio-postgres client stays open until its statement ends.
    const CLOSES_ON_DROP: bool = false;

    async fn begin_transaction(&self) -> Result<Open, BoxError> {
        let mut open = Open(Some(self.get().await?));
        Manager::begin_transaction(&mut *open).await?;
        Ok(open)
    }

    async fn release(mut open: Open) -> Result<(), BoxError> {
        Manager::commit_transaction(&mut *open).await?;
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

/// Closes its connection unless it was released: the pool would do so only for the next borrower.
pub struct Open(Option<Object<AsyncPgConnection>>);

impl Deref for Open {
    type Target = AsyncPgConnection;

    fn deref(&self) -> &AsyncPgConnection {
        self.0.as_ref().unwrap_or_else(|| unreachable!("{RELEASED}"))
    }
}

impl DerefMut for Open {
    fn deref_mut(&mut self) -> &mut AsyncPgConnection {
        self.0.as_mut().unwrap_or_else(|| unreachable!("{RELEASED}"))
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        drop(self.0.take().map(Object::take));
    }
}

impl fmt::Debug for Open {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Open").finish_non_exhaustive()
    }
}

/// Implements [`Execute`] for a type that coerces to the connection.
macro_rules! execute {
    ($type:ty) => {
        impl Execute for $type {
            async fn run_script(&mut self, sql: &str) -> Result<(), BoxError> {
                Ok(connection(self).batch_execute(sql).await?)
            }

            async fn run_query(&mut self, query: Query<'_>) -> Result<u64, BoxError> {
                Ok(bound(query).execute(connection(self)).await?.try_into()?)
            }

            async fn fetch_rows(&mut self, query: Query<'_>) -> Result<Vec<Row>, BoxError> {
                let rows: Vec<AnyRow> = bound(query).load(connection(self)).await?;
                Ok(rows.into_iter().map(|row| row.0).collect())
            }

            fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
                sqlstate(error)
            }

            fn transaction_depth(&mut self) -> usize {
                let status = Manager::transaction_manager_status_mut(connection(self));
                status.transaction_depth().ok().flatten().map_or(0, |depth| depth.get() as usize)
            }
        }
    };
}

execute!(AsyncPgConnection);
execute!(Object<AsyncPgConnection>);
execute!(Open);

fn connection(connection: &mut AsyncPgConnection) -> &mut AsyncPgConnection {
    connection
}

fn bound(query: Query<'_>) -> BoxedSqlQuery<'static, Pg, SqlQuery> {
    let unbound = diesel::sql_query(query.sql).into_boxed();
    query.values.iter().fold(unbound, |query, value| query.bind::<Text, _>(value.clone()))
}

struct AnyRow(Row);

impl QueryableByName<Pg> for AnyRow {
    fn build<'a>(found: &impl NamedRow<'a, Pg>) -> deserialize::Result<Self> {
        let mut row = Row::default();
        for index in 0..found.field_count() {
            let field = diesel::row::Row::get(found, index).ok_or("a column is missing")?;
            row.push(field.value().map(|value| (value.get_oid().get(), value.as_bytes())));
        }
        Ok(Self(row))
    }
}

fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
    match error.downcast_ref() {
        Some(Error::DatabaseError(DatabaseErrorKind::UnableToSendCommand, _)) => {
            Some("08006".to_owned())
        }
        Some(Error::DatabaseError(_, details)) => details.sqlstate().map(|code| code.to_string()),
        Some(_) => None,
        None => {
            let debug = last_debug(error)?;
            let is_shown = |fields| debug.contains(&format!("DatabaseError( {fields}"));
            HIDDEN.iter().find(|(fields, _)| is_shown(fields)).map(|(_, code)| (*code).to_owned())
        }
    }
}
