//! Counts and lists saga instances, and finds their keys, which have the form `SAGA/ID`.

use std::time::{Duration, SystemTime};

use acemq::{
    Result,
    saga::{SagaInstance, SagaStatus},
};
use sqlx::Pool;

use super::searched::{Candidates, Query, Searched, Window, may_contain, prelude, query};
use crate::{
    connection::rows::RowRef,
    database::{Dialect, DialectOf, SqlDatabase},
    sql::{
        columns::columns, layout::Layout, saga::instance_columns, shape::Shape, syntax::Syntax,
        table::Table, time::micros,
    },
    store_table::StoreSql,
    stores::saga::{Prepared, read},
};

/// Queries on a saga table.
pub trait SagaSearch: Send + Sync {
    /// Returns those of the keys that exist.
    fn existing<'a>(&'a self, keys: &'a [String]) -> Query<'a, Vec<String>>;

    /// Returns the sagas of the `rows` most recently changed instances of each status, sorted.
    fn names(&self, rows: usize) -> Query<'_, Candidates>;

    /// Returns up to `limit` instances of one saga or of all, the most recently changed first.
    fn newest<'a>(
        &'a self,
        saga: Option<&'a str>,
        status: SagaStatus,
        unchanged_for: Duration,
        limit: usize,
    ) -> Query<'a, Vec<SagaInstance>>;

    /// Returns up to `limit` instances that have been due for `overdue_after`, the least recently
    /// changed first.
    fn overdue<'a>(
        &'a self,
        saga: &'a str,
        status: SagaStatus,
        overdue_after: Duration,
        limit: usize,
    ) -> Query<'a, Vec<SagaInstance>>;

    /// Counts up to `limit` instances that were completed or compensated more than `age` ago.
    fn purgeable(&self, age: Duration, limit: u64) -> Query<'_, u64>;

    /// Returns up to `limit` instances per status that may contain the text. The window applies only
    /// to completed and compensated ones.
    fn candidates<'a>(
        &'a self,
        text: &'a str,
        window: Window,
        limit: usize,
    ) -> Query<'a, Candidates>;

    /// Counts up to `limit` instances with this status.
    fn count(&self, status: SagaStatus, limit: u64) -> Query<'_, u64>;

    /// Counts all unfinished and unresolved instances, by the database's clock. It reads each of
    /// their rows, but not their state.
    fn tallies(&self, overdue_after: Duration, stalled_after: Duration) -> Query<'_, Vec<Tally>>;
}

/// The instances of one saga that have the same list of steps and the same status.
#[derive(Debug)]
pub struct Tally {
    /// The saga's name.
    pub saga: String,
    /// The fingerprint of the steps.
    pub steps: String,
    /// Running, waiting, compensating or unresolved.
    pub status: SagaStatus,
    /// How many there are.
    pub count: u64,
    /// How many have halted.
    pub halted: u64,
    /// How many have been due for `overdue_after`.
    pub overdue: u64,
    /// How many have a due time, and have not changed for `stalled_after`.
    pub stalled: u64,
    /// The key of one of them, which is overdue if any is.
    pub sample: String,
    /// When the newest was begun.
    pub last_begun_at: SystemTime,
}

columns! {
    TallyColumns { saga, steps, status, count, halted, overdue, stalled, sample, last_begun_at }
}

impl Tally {
    fn read<DB: SqlDatabase>(row: RowRef<'_, DB>) -> Option<Self> {
        Some(Self {
            saga: row.text(TallyColumns::saga)?,
            steps: row.text(TallyColumns::steps)?,
            status: SagaStatus::from_stored(&row.text(TallyColumns::status)?)?,
            count: row.count(TallyColumns::count),
            halted: row.count(TallyColumns::halted),
            overdue: row.count(TallyColumns::overdue),
            stalled: row.count(TallyColumns::stalled),
            sample: row.text(TallyColumns::sample)?,
            last_begun_at: row.time(TallyColumns::last_begun_at).unwrap_or(SystemTime::UNIX_EPOCH),
        })
    }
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
    /// `$1` status, `$2` limit.
    names: String,
    /// `$1` status, `$2` minimum time since the last update. Ends with that condition.
    instances: String,
    /// `$1` status, `$2` minimum time since it fell due, `$3` limit, `$4` saga.
    overdue: String,
    /// `$1` minimum age, `$2` limit.
    purgeable: String,
    /// `$1` status, `$2` limit.
    count: String,
    /// `$1` and `$2` are the spans of [`SagaSearch::tallies`]. Returns [`TallyColumns`].
    tallies: String,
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
                "{} FROM {t} WHERE status = $1 ORDER BY updated_at DESC LIMIT $2",
                syntax.text("saga")
            ),
            instances: format!(
                "{} FROM {t} AS s WHERE status = $1 AND updated_at <= {}",
                instance_columns(&syntax),
                syntax.before("$2")
            ),
            overdue: format!(
                "{} FROM {t} AS s WHERE status = $1 AND due_at <= {} AND saga = $4 \
                 ORDER BY s.updated_at, s.instance LIMIT $3",
                instance_columns(&syntax),
                syntax.before("$2")
            ),
            purgeable: format!(
                "count(*) FROM (SELECT 1 AS one FROM {t} WHERE status IN ('COMPLETED', \
                 'COMPENSATED') AND {} LIMIT $2) AS head",
                syntax.is_until("updated_at", &syntax.before("$1"))
            ),
            count: format!(
                "count(*) FROM (SELECT 1 AS one FROM {t} WHERE status = $1 LIMIT $2) AS head"
            ),
            tallies: tallies(&syntax),
        }
    }
}

fn tallies(syntax: &impl Syntax) -> String {
    let count_if = |condition: &str| format!("count(CASE WHEN {condition} THEN 1 END)");
    let is_overdue = format!("due_at <= {}", syntax.before("$1"));
    let is_stalled = format!("due_at IS NOT NULL AND updated_at <= {}", syntax.before("$2"));
    let sample = format!("coalesce(min(CASE WHEN {is_overdue} THEN instance END), min(instance))");
    let columns = TallyColumns {
        saga: &syntax.text("saga"),
        steps: &syntax.text("steps"),
        status: &syntax.text("status"),
        count: "count(*)",
        halted: &count_if("status = 'RUNNING' AND due_at IS NULL"),
        overdue: &count_if(&is_overdue),
        stalled: &count_if(&is_stalled),
        sample: &syntax.text(&sample),
        last_begun_at: &syntax.time("max(created_at)"),
    };
    format!(
        "{columns} FROM {} WHERE status IN ('RUNNING', 'WAITING', 'COMPENSATING', 'UNRESOLVED') \
         GROUP BY saga, steps, status",
        syntax.table()
    )
}

impl<DB: SqlDatabase> SagaSearch for Searched<DB, Sql> {
    fn existing<'a>(&'a self, keys: &'a [String]) -> Query<'a, Vec<String>> {
        let keys = Vec::from_iter(keys.iter().filter(|key| !key.contains('\0')).cloned());
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let count = keys.len();
            if keys.is_empty() {
                return Ok(keys);
            }
            let listed = query(format!("{} {}", sql.keys, sql.is_listed)).list(keys);
            Ok(self.first_column(&sql.prelude, listed, count).await?.ids)
        })
    }

    fn names(&self, rows: usize) -> Query<'_, Candidates> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let mut all = Candidates::default();
            for status in SagaStatus::ALL {
                let newest = query(&sql.names).text(status.as_str()).limit(rows + 1);
                let found = self.first_column(&sql.prelude, newest, rows).await?;
                all.ids.extend(found.ids);
                all.is_partial |= found.is_partial;
            }
            all.ids.sort_unstable();
            all.ids.dedup();
            Ok(all)
        })
    }

    fn newest<'a>(
        &'a self,
        saga: Option<&'a str>,
        status: SagaStatus,
        unchanged_for: Duration,
        limit: usize,
    ) -> Query<'a, Vec<SagaInstance>> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let of_saga = if saga.is_some() { " AND saga = $4" } else { "" };
            let newest = format!("{}{of_saga} ORDER BY s.updated_at DESC LIMIT $3", sql.instances);
            let newest = query(newest).text(status.as_str()).integer(micros(unchanged_for));
            let newest = newest.limit(limit).text(saga.unwrap_or_default());
            let rows = self.select(&sql.prelude, newest).await?;
            rows.iter().map(|row| read(row).map(SagaInstance::from_stored)).collect()
        })
    }

    fn overdue<'a>(
        &'a self,
        saga: &'a str,
        status: SagaStatus,
        overdue_after: Duration,
        limit: usize,
    ) -> Query<'a, Vec<SagaInstance>> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let overdue = query(&sql.overdue).text(status.as_str()).integer(micros(overdue_after));
            let rows = self.select(&sql.prelude, overdue.limit(limit).text(saga)).await?;
            rows.iter().map(|row| read(row).map(SagaInstance::from_stored)).collect()
        })
    }

    fn purgeable(&self, age: Duration, limit: u64) -> Query<'_, u64> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let count = query(&sql.purgeable).integer(micros(age)).limit(limit);
            Ok(self.select(&sql.prelude, count).await?.count())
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

    fn count(&self, status: SagaStatus, limit: u64) -> Query<'_, u64> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let count = query(&sql.count).text(status.as_str()).limit(limit);
            Ok(self.select(&sql.prelude, count).await?.count())
        })
    }

    fn tallies(&self, overdue_after: Duration, stalled_after: Duration) -> Query<'_, Vec<Tally>> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let tallies =
                query(&sql.tallies).integer(micros(overdue_after)).integer(micros(stalled_after));
            Ok(self.select(&sql.prelude, tallies).await?.iter().filter_map(Tally::read).collect())
        })
    }
}
