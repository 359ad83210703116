//! Counts the keys in the idempotency table of any AceMQ library.

use std::sync::Arc;

use acemq::Result;

use super::{DEFAULT_LEASE, SqlIdempotency, sql::IdempotencySql};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    statement::Statement,
    store_table::StoreSql,
    syntax::Syntax,
    table::{Access, Expected, Kind, Layout, Shape, Table, any_time, integer, text},
    time::micros,
    transaction::TransactionSource,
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
    /// Handled and past the retention. A purge deletes them.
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
        for row in &rows.await? {
            let number = |column| DialectOf::<DB>::integer(row, column).unwrap_or_default();
            let (is_confirmed, is_expired) = (number(0) == 1, number(1) == 1);
            let count = match (is_confirmed, is_expired) {
                (true, false) => &mut counts.confirmed,
                (false, false) => &mut counts.claimed,
                (false, true) => &mut counts.abandoned,
                (true, true) => &mut counts.expired,
            };
            *count += number(2).unsigned_abs();
        }
        Ok(counts)
    }
}

/// One library's idempotency table.
pub(super) struct Variant {
    /// `None` for the table that acemq shares with Java and Ruby.
    pub(super) language: Option<&'static str>,
    shape: Shape,
    confirmed: &'static str,
    expiry: Expiry,
}

enum Expiry {
    /// `expires_at` is a timestamp.
    Time,
    /// `expires_at` is in milliseconds since the epoch.
    Millis,
    /// Only claims expire, a lease after the time in this column.
    ClaimedAt(&'static str),
}

const fn counted(columns: &'static [Expected]) -> Shape {
    Shape { role: "idempotency", columns, access: Access::Count }
}

static OWN: Variant = Variant {
    language: None,
    shape: counted(&[text("state", 0), any_time("expires_at")]),
    confirmed: "state = 'CONFIRMED'",
    expiry: Expiry::Time,
};

static PYTHON: Variant = Variant {
    language: Some("Python"),
    shape: counted(&[text("state", 0), integer("expires_at")]),
    confirmed: "state = 'CONFIRMED'",
    expiry: Expiry::Millis,
};

static GO: Variant = Variant {
    language: Some("Go"),
    shape: counted(&[
        any_time("handled_at"),
        integer("confirmed").of(&[Kind::Boolean, Kind::Integer]),
    ]),
    confirmed: "confirmed = TRUE",
    expiry: Expiry::ClaimedAt("handled_at"),
};

static DOTNET: Variant = Variant {
    language: Some(".NET"),
    shape: counted(&[any_time("claimed_at"), integer("confirmed")]),
    confirmed: "confirmed <> 0",
    expiry: Expiry::ClaimedAt("claimed_at"),
};

impl Variant {
    pub(super) fn of(layout: &Layout) -> &'static Self {
        match layout.has("expires_at") {
            true if layout.is("expires_at", Kind::Integer) => &PYTHON,
            false if layout.has("handled_at") => &GO,
            false if layout.has("claimed_at") => &DOTNET,
            _ => &OWN,
        }
    }
}

struct CountsSql {
    language: Option<&'static str>,
    /// Returns a confirmed flag, an expired flag and a count, for each combination that has rows.
    counts: Arc<str>,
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
            Expiry::Time => format!("expires_at <= {}", syntax.now()),
            Expiry::Millis => format!("{} >= 0", syntax.age_of_millis("expires_at")),
            Expiry::ClaimedAt(column) => {
                format!("NOT ({confirmed}) AND {} >= {}", syntax.age(column), micros(DEFAULT_LEASE))
            }
        };
        let counts = format!(
            "SELECT {}, {}, count(*) FROM {} GROUP BY 1, 2",
            syntax.flag(confirmed),
            syntax.flag(&expired),
            syntax.table()
        );
        Self { language: *language, counts: counts.into() }
    }
}
