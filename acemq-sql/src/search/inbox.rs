//! Looks up idempotency keys.

use std::time::{Duration, SystemTime};

use acemq::{Result, idempotency::TypedKey};
use sqlx::Pool;

use super::searched::{Query, Searched, prelude, query};
use crate::{
    connection::rows::RowRef,
    database::{Dialect, DialectOf, SqlDatabase},
    sql::{
        columns::columns,
        idempotency::{IdempotencySql, rate_limit::IS_KEY},
        layout::Layout,
        shape::Shape,
        statement::Statement,
        syntax::Syntax,
        table::Table,
        time::micros,
    },
    store_table::StoreSql,
};

/// A row of the idempotency table.
#[derive(Clone, Debug)]
pub struct Key {
    /// The key.
    pub key: String,
    /// Whether the message was handled. Otherwise it is claimed.
    pub is_confirmed: bool,
    /// Whether the lease or retention has ended.
    pub is_expired: bool,
    /// The [tag](TypedKey::tag) of the message's type. Only a confirmed key of the form `queue/id`
    /// can have one.
    pub tag: Option<String>,
    /// When it was claimed or confirmed.
    pub recorded_at: Option<SystemTime>,
    /// The end of the lease or retention.
    pub expires_at: Option<SystemTime>,
}

/// Queries on an idempotency table.
pub trait InboxSearch: Send + Sync {
    /// Returns those of the keys that exist, expired or not.
    fn keys<'a>(&'a self, keys: &'a [String]) -> Query<'a, Vec<Key>>;

    /// Returns up to `limit` keys that start with `prefix`.
    fn sample<'a>(&'a self, prefix: &'a str, limit: usize) -> Query<'a, Vec<Key>>;

    /// Counts up to `limit` keys that expired more than `age` ago.
    fn purgeable(&self, age: Duration, limit: u64) -> Query<'_, u64>;
}

/// Searches the idempotency table `TABLE` or `SCHEMA.TABLE`. Does not connect.
///
/// # Errors
/// [`ErrorKind::Config`](acemq::ErrorKind::Config) for an invalid name.
pub fn inbox<DB: SqlDatabase>(
    pool: &Pool<DB>,
    table: &str,
    timeout: Duration,
) -> Result<Box<dyn InboxSearch>> {
    Ok(Box::new(Searched::<DB, Sql>::new(pool, table, timeout)?))
}

columns!(KeyColumns { key, is_confirmed, is_expired, tag, recorded_at, expires_at });

struct Sql {
    prelude: String,
    /// Lacks its last condition.
    keys: String,
    is_listed: String,
    /// `$1` minimum age, `$2` limit.
    purgeable: String,
}

impl<DB: SqlDatabase> StoreSql<DB> for Sql {
    const DEFAULT_TABLE: &'static str = <IdempotencySql as StoreSql<DB>>::DEFAULT_TABLE;
    const LABEL: &'static str = <IdempotencySql as StoreSql<DB>>::LABEL;
    const NEEDS_READ_COMMITTED: bool = false;

    type Options = ();

    fn shape(layout: &mut Layout) -> &'static Shape {
        <IdempotencySql as StoreSql<DB>>::shape(layout)
    }

    fn schema(table: &Table, (): &()) -> Vec<String> {
        <IdempotencySql as StoreSql<DB>>::schema(table, &())
    }

    fn new(table: &Table, layout: &Layout, (): &()) -> Self {
        let syntax = DialectOf::<DB>::syntax(table, layout);
        let columns = KeyColumns {
            key: &syntax.text("message_id"),
            is_confirmed: &syntax.flag("state = 'CONFIRMED'"),
            is_expired: &syntax.flag(&syntax.is_until("expires_at", syntax.now())),
            tag: &syntax.text("claimed_by"),
            recorded_at: &syntax.time("recorded_at"),
            expires_at: &syntax.time("expires_at"),
        };
        Self {
            prelude: prelude(&syntax),
            keys: format!("{columns} FROM {} WHERE {IS_KEY} AND", syntax.table()),
            is_listed: syntax.in_list("message_id"),
            purgeable: format!(
                "count(*) FROM (SELECT 1 AS one FROM {} \
                 WHERE {} AND {IS_KEY} LIMIT $2) AS head",
                syntax.table(),
                syntax.is_until("expires_at", &syntax.before("$1"))
            ),
        }
    }
}

impl<DB: SqlDatabase> Searched<DB, Sql> {
    async fn read(&self, statement: impl FnOnce(&Sql) -> Statement + Send) -> Result<Vec<Key>> {
        let sql = self.table.inspected("search").await?;
        let rows = self.select(&sql.prelude, statement(&sql)).await?;
        let key = |row: RowRef<'_, DB>| Key {
            key: row.text(KeyColumns::key).unwrap_or_default(),
            is_confirmed: row.flag(KeyColumns::is_confirmed),
            is_expired: row.flag(KeyColumns::is_expired),
            tag: row.text(KeyColumns::tag).filter(|text| TypedKey::is_tag(text)),
            recorded_at: row.time(KeyColumns::recorded_at),
            expires_at: row.time(KeyColumns::expires_at),
        };
        Ok(rows.iter().map(key).collect())
    }
}

impl<DB: SqlDatabase> InboxSearch for Searched<DB, Sql> {
    fn keys<'a>(&'a self, keys: &'a [String]) -> Query<'a, Vec<Key>> {
        let keys = Vec::from_iter(keys.iter().filter(|key| !key.contains('\0')).cloned());
        Box::pin(async move {
            if keys.is_empty() {
                return self.table.inspected("search").await.map(|_| Vec::new());
            }
            self.read(|sql| query(format!("{} {}", sql.keys, sql.is_listed)).list(keys)).await
        })
    }

    // `LIKE` alone cannot use the primary key under every collation.
    fn sample<'a>(&'a self, prefix: &'a str, limit: usize) -> Query<'a, Vec<Key>> {
        Box::pin(async move {
            let prefix = prefix.replace('\0', "");
            let from_prefix = |sql: &Sql, condition: &str| {
                let first = format!("ORDER BY message_id LIMIT {limit}");
                query(format!("{} message_id >= $1 {condition} {first}", sql.keys))
                    .text(prefix.clone())
            };
            let mut keys = self.read(|sql| from_prefix(sql, "")).await?;
            // A collation that ignores punctuation can sort all of `billing-1/` before `billing/o`.
            if keys.len() == limit && !keys.iter().any(|found| found.key.starts_with(&prefix)) {
                let within = "AND message_id < $2 AND message_id LIKE $3 ESCAPE '!'";
                let end = format!("{prefix}zzzzzzzz");
                let pattern = prefix.replace('!', "!!").replace('%', "!%").replace('_', "!_") + "%";
                keys = self.read(|sql| from_prefix(sql, within).text(end).text(pattern)).await?;
            }
            keys.retain(|found| found.key.starts_with(&prefix));
            Ok(keys)
        })
    }

    fn purgeable(&self, age: Duration, limit: u64) -> Query<'_, u64> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let count = query(&sql.purgeable).integer(micros(age)).limit(limit);
            Ok(self.select(&sql.prelude, count).await?.count())
        })
    }
}
