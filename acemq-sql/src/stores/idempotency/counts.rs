//! An operator's view of the idempotency table: the keys of any AceMQ library, and the rate limits.

use std::{sync::Arc, time::Duration};

use acemq::Result;

use super::{DEFAULT_LEASE, SqlIdempotency};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    sql::{
        columns::columns,
        idempotency::{
            IdempotencySql,
            rate_limit::{IS_KEY, KEY_PREFIX},
            variant::{Expiry, Variant},
        },
        layout::Layout,
        shape::Shape,
        statement::Statement,
        syntax::Syntax,
        table::Table,
        time::micros,
    },
    store_table::StoreSql,
    transaction::source::TransactionSource,
};

/// The number of keys in each state, from [`SqlIdempotency::counts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IdempotencyCounts {
    /// Handled and within the retention.
    pub confirmed: u64,
    /// Held by a consumer.
    pub claimed: u64,
    /// Claimed by a consumer that crashed or outlasted its lease. A purge deletes them.
    pub abandoned: u64,
    /// Handled and past the retention. A purge deletes them. Until then, a store whose retention is
    /// not set still skips their duplicates.
    pub expired: u64,
    /// `Go`, `Python` or `.NET` for that AceMQ library's table, which acemq can only count.
    pub language: Option<&'static str>,
}

impl<DB: SqlDatabase, D: TransactionSource<DB>> SqlIdempotency<DB, D> {
    /// Counts the keys in each state, by the database's clock. Scans the whole table.
    ///
    /// This also reads the tables of AceMQ for Go, Python and .NET. Those of Go and .NET store no
    /// expiry: a claim counts as abandoned after 5 minutes, and no key as expired.
    ///
    /// ```
    /// # use acemq_sql::{SqlDatabase, SqlIdempotency};
    /// # async fn example(store: SqlIdempotency<impl SqlDatabase>) -> acemq::Result<()> {
    /// println!("{} messages are being handled", store.counts().await?.claimed);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    pub async fn counts(&self) -> Result<IdempotencyCounts> {
        let mut counts = IdempotencyCounts::default();
        let table = self.table.with_statements::<CountsSql>();
        let rows = table.fetch("count the keys", |sql| {
            counts.language = sql.language;
            Statement::new(&sql.counts)
        });
        for row in rows.await?.iter() {
            let count =
                match (row.flag(CountColumns::is_confirmed), row.flag(CountColumns::is_expired)) {
                    (true, false) => &mut counts.confirmed,
                    (false, false) => &mut counts.claimed,
                    (false, true) => &mut counts.abandoned,
                    (true, true) => &mut counts.expired,
                };
            *count += row.count(CountColumns::keys);
        }
        Ok(counts)
    }

    /// The shared rate limits that allow no start now, each with its wait, the longest first. Scans the
    /// whole table. For the CLI; not part of the stable API.
    #[doc(hidden)]
    pub async fn waiting_limits(&self) -> Result<Vec<(String, Duration)>> {
        let table = self.table.with_statements::<CountsSql>();
        let rows = table.fetch("list the rate limits", |sql| Statement::new(&sql.waiting)).await?;
        let limits = rows
            .iter()
            .filter_map(|row| Some((row.text(0)?.strip_prefix(KEY_PREFIX)?.into(), row.age(1)?)));
        Ok(limits.collect())
    }

    /// Lets a shared rate limit start now, by deleting its row. For the CLI; not part of the stable API.
    #[doc(hidden)]
    pub async fn resume_limit(&self, name: &str) -> Result<()> {
        let table = self.table.with_statements::<CountsSql>();
        let key = format!("{KEY_PREFIX}{name}");
        let resume = |sql: &CountsSql| Statement::new(&sql.resume).text(key);
        table.fetch("resume a rate limit", resume).await.map(drop)
    }
}

columns!(CountColumns { is_confirmed, is_expired, keys });

struct CountsSql {
    language: Option<&'static str>,
    /// Returns a row for each combination of flags that has keys.
    counts: Arc<str>,
    /// Returns the key and the wait of each rate limit whose next start is ahead.
    waiting: Arc<str>,
    /// `$1` key of a rate limit.
    resume: Arc<str>,
}

impl<DB: SqlDatabase> StoreSql<DB> for CountsSql {
    const DEFAULT_TABLE: &'static str = <IdempotencySql as StoreSql<DB>>::DEFAULT_TABLE;
    const LABEL: &'static str = <IdempotencySql as StoreSql<DB>>::LABEL;

    type Options = ();

    fn shape(layout: &mut Layout) -> &'static Shape {
        &Variant::of(layout).shape
    }

    fn schema(table: &Table, (): &()) -> Vec<String> {
        <IdempotencySql as StoreSql<DB>>::schema(table, &())
    }

    fn new(table: &Table, layout: &Layout, (): &()) -> Self {
        let Variant { language, confirmed, expiry, .. } = Variant::of(layout);
        let syntax = DialectOf::<DB>::syntax(table, layout);
        let expired = match expiry {
            Expiry::Time => syntax.is_until("expires_at", syntax.now()),
            Expiry::Millis => format!("{} >= 0", syntax.age_of_millis("expires_at")),
            Expiry::ClaimedAt(column) => {
                format!("NOT ({confirmed}) AND {} >= {}", syntax.age(column), micros(DEFAULT_LEASE))
            }
        };
        let columns = CountColumns {
            is_confirmed: &syntax.flag(confirmed),
            is_expired: &syntax.flag(&expired),
            keys: "count(*)",
        };
        // The tables of the other languages hold no rate limits, and may have no `state`.
        let only_keys = if language.is_none() { format!(" WHERE {IS_KEY}") } else { String::new() };
        let counts = format!(
            "SELECT {columns} FROM {}{only_keys} GROUP BY {}, {}",
            syntax.table(),
            CountColumns::is_confirmed + 1,
            CountColumns::is_expired + 1
        );
        let limits = format!("FROM {} WHERE NOT ({IS_KEY})", syntax.table());
        let waiting = format!(
            "SELECT {}, -{} {limits} AND NOT ({expired}) ORDER BY expires_at DESC",
            syntax.text("message_id"),
            syntax.age("expires_at")
        );
        Self {
            language: *language,
            counts: counts.into(),
            waiting: waiting.into(),
            resume: format!("DELETE {limits} AND message_id = $1").into(),
        }
    }
}
