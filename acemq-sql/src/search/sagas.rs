//! Finds the keys of saga instances, which have the form `SAGA/ID`.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

use acemq::{Result, SagaStatus};
use sqlx::Pool;

use super::searched::{Candidates, Query, Searched, Window, may_contain, prelude, query};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    sql::{layout::Layout, shape::Shape, syntax::Syntax, table::Table},
    store_table::StoreSql,
    stores::saga::Prepared,
};

/// How many of the newest instances per status supply the names of the sagas. No index has them all.
const NAMED_BY: usize = 1_000;

/// Queries on a saga table.
pub trait SagaSearch: Send + Sync {
    /// Returns those of the keys that exist.
    fn existing<'a>(&'a self, keys: &'a [String]) -> Query<'a, Vec<String>>;

    /// Returns the sagas of the 1,000 most recently changed instances of each status.
    fn names(&self) -> Query<'_, BTreeSet<String>>;

    /// Returns up to `limit` instances per status that may contain the text. The window applies only
    /// to completed and compensated ones.
    fn candidates<'a>(
        &'a self,
        text: &'a str,
        window: Window,
        limit: usize,
    ) -> Query<'a, Candidates>;
}

/// Searches the saga table `TABLE` or `SCHEMA.TABLE`. Does not connect.
///
/// # Errors
/// [`ErrorKind::Config`](acemq::ErrorKind::Config) for an invalid name.
pub fn sagas<DB: SqlDatabase>(
    pool: &Pool<DB>,
    table: &str,
    timeout: Duration,
) -> Result<Box<dyn SagaSearch>> {
    Ok(Box::new(Searched::<DB, Sql>::new(pool, table, timeout)?))
}

struct Sql {
    prelude: String,
    /// Ends with `WHERE`.
    keys: String,
    is_listed: String,
    /// `$1` status.
    names: String,
}

impl<DB: SqlDatabase> StoreSql<DB> for Sql {
    const DEFAULT_TABLE: &'static str = <Prepared as StoreSql<DB>>::DEFAULT_TABLE;
    const LABEL: &'static str = <Prepared as StoreSql<DB>>::LABEL;
    const NEEDS_READ_COMMITTED: bool = false;

    type Options = ();

    fn shape(layout: &mut Layout) -> &'static Shape {
        <Prepared as StoreSql<DB>>::shape(layout)
    }

    fn schema(table: &Table, (): &()) -> Vec<String> {
        <Prepared as StoreSql<DB>>::schema(table, &())
    }

    fn new(table: &Table, layout: &Layout, (): &()) -> Self {
        let syntax = DialectOf::<DB>::syntax(table, layout);
        let t = syntax.table();
        Self {
            prelude: prelude(&syntax),
            keys: format!("{} FROM {t} WHERE", syntax.text("instance")),
            is_listed: syntax.in_list("instance"),
            names: format!(
                "{} FROM (SELECT saga FROM {t} WHERE status = $1 ORDER BY updated_at DESC \
                 LIMIT {NAMED_BY}) AS newest GROUP BY saga",
                syntax.text("saga")
            ),
        }
    }
}

impl<DB: SqlDatabase> SagaSearch for Searched<DB, Sql> {
    fn existing<'a>(&'a self, keys: &'a [String]) -> Query<'a, Vec<String>> {
        let keys = Vec::from_iter(keys.iter().filter(|key| !key.contains('\0')).cloned());
        Box::pin(async move {
            let (sql, count) = (self.table.inspected("search").await?, keys.len());
            if keys.is_empty() {
                return Ok(keys);
            }
            let listed = query(format!("{} {}", sql.keys, sql.is_listed)).list(keys);
            Ok(self.first_column(&sql.prelude, listed, count).await?.ids)
        })
    }

    fn names(&self) -> Query<'_, BTreeSet<String>> {
        Box::pin(async move {
            let (sql, mut names) = (self.table.inspected("search").await?, BTreeSet::new());
            for status in SagaStatus::ALL {
                let newest = query(&sql.names).text(status.as_str());
                names.extend(self.first_column(&sql.prelude, newest, NAMED_BY).await?.ids);
            }
            Ok(names)
        })
    }

    fn candidates<'a>(
        &'a self,
        text: &'a str,
        window: Window,
        limit: usize,
    ) -> Query<'a, Candidates> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let newest = format!(
                "{} status = $3 AND updated_at BETWEEN $1 AND $2 AND ({}) \
                 ORDER BY updated_at DESC LIMIT {}",
                sql.keys,
                may_contain(&["instance", "state"].map(str::to_owned), &[text.to_owned()]),
                limit + 1
            );
            let mut all = Candidates::default();
            for status in SagaStatus::ALL {
                let window = match status {
                    SagaStatus::Completed | SagaStatus::Compensated => window,
                    _ => Window { since: SystemTime::UNIX_EPOCH, until: None },
                };
                let newest = window.query::<DB>(&newest).text(status.as_str());
                let found = self.first_column(&sql.prelude, newest, limit).await?;
                all.ids.extend(found.ids);
                all.is_partial |= found.is_partial;
            }
            Ok(all)
        })
    }
}
