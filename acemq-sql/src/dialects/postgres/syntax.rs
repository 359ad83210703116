//! SQL expressions for PostgreSQL.

use super::text::literal;
use crate::sql::{
    layout::{ColumnKind, Layout, Times},
    outbox::stamps::{KEYS, SECOND},
    statement::Batch,
    syntax::Syntax,
    table::Table,
};

/// Makes the next statement, sent with it, read rows from an index in order.
///
/// PostgreSQL estimates an outbox's backlog as nearly empty and would sort a bitmap scan. That scan
/// revisits every row published since the last vacuum. The disabled plans' costs would trigger JIT.
pub(super) const BY_INDEX: &str = "SET LOCAL enable_bitmapscan = off; \
    SET LOCAL enable_seqscan = off; SET LOCAL enable_sort = off; SET LOCAL jit = off; ";

/// Overrides the database's default for the statement sent with it. At a higher level, locking a row
/// that another relay has changed fails, and a relay's reads can make writers fail.
pub(super) const READ_COMMITTED: &str = "SET LOCAL transaction_isolation = 'read committed'; ";

/// For a table that is mostly history, and whose claims pass the dead entries of an index.
///
/// By default, autovacuum waits until a fifth of all rows are dead. It then skips the indexes if those
/// rows are on few of the table's pages.
pub(super) const VACUUM_OPTIONS: &str =
    "autovacuum_vacuum_scale_factor = 0.01, vacuum_index_cleanup = on";

pub(super) struct PostgresSyntax<'t> {
    pub(super) table: &'t Table,
    pub(super) layout: &'t Layout,
}

impl PostgresSyntax<'_> {
    pub(super) fn id_type(&self) -> &'static str {
        if self.layout.is("id", ColumnKind::Uuid) { "uuid" } else { "text" }
    }

    pub(super) fn keys_table(&self) -> String {
        self.table.with_suffix(KEYS).quoted(Self::QUOTE)
    }

    /// A time with a zone, in the type of the table's columns.
    pub(super) fn stored(&self, time: &str) -> String {
        match self.layout.times {
            Times::Zoned | Times::Session => time.to_owned(),
            Times::Zoneless => format!("({time} AT TIME ZONE 'UTC')"),
        }
    }

    /// Sent before a statement that must follow an index.
    pub(super) fn by_index(&self) -> String {
        format!("{}{BY_INDEX}", self.prelude())
    }

    /// The [`prelude`](Syntax::prelude) puts the session into the zone of local times.
    fn times(&self) -> Times {
        if self.layout.zone.is_some() { Times::Session } else { self.layout.times }
    }
}

impl Syntax for PostgresSyntax<'_> {
    const SCAN: &'static str = BY_INDEX;
    const WRITE: &'static str = BY_INDEX;
    const EPOCH: &'static str = "'epoch'";

    fn prelude(&self) -> String {
        match &self.layout.zone {
            Some(zone) => format!("{READ_COMMITTED}SET LOCAL timezone = {}; ", literal(zone)),
            None => READ_COMMITTED.to_owned(),
        }
    }

    fn table(&self) -> String {
        self.table.quoted(Self::QUOTE)
    }

    // Index names belong to the schema, and a renamed table keeps its own.
    fn find_index(&self, name: &str) -> String {
        format!(
            "SELECT 1 FROM pg_class WHERE relname = {} AND relnamespace = \
             (SELECT relnamespace FROM pg_class WHERE oid = to_regclass({}))",
            literal(name),
            literal(&self.table())
        )
    }

    fn find_readable(&self, column: &str) -> String {
        format!(
            "SELECT 1::bigint FROM pg_attribute WHERE attrelid = to_regclass({}) AND attname = {} \
             AND has_column_privilege(attrelid, attnum, 'SELECT')",
            literal(&self.table()),
            literal(column)
        )
    }

    // Writers also wait while an index is built.
    fn briefly(&self, statement: &str) -> String {
        format!("SET LOCAL lock_timeout = '1s'; SET LOCAL statement_timeout = '5s'; {statement}")
    }

    fn is_in(column: &str, list: &str) -> String {
        format!("{column} = ANY({list})")
    }

    fn delete_batch(&self, key: &str, condition: &str, order_by: &str) -> Batch {
        let t = self.table();
        // The planner assumes a short array, and uses the primary key. A join would scan the table.
        Batch::at_once(format!(
            "DELETE FROM {t} WHERE {key} = ANY(ARRAY(SELECT {key} FROM {t} \
             WHERE {condition}{order_by} LIMIT $1 FOR UPDATE SKIP LOCKED))"
        ))
    }

    fn id_in_list(&self) -> String {
        format!("id = ANY($1::{}[])", self.id_type())
    }

    fn id_is(&self) -> String {
        format!("id = $1::text::{}", self.id_type())
    }

    fn unindexed(&self, condition: &str) -> String {
        format!("CASE WHEN {condition} THEN true ELSE false END")
    }

    fn now(&self) -> &'static str {
        compared(self.times())
    }

    fn written(&self) -> &'static str {
        written(self.times())
    }

    fn after(&self, span: &str) -> String {
        format!("{} + {span} * INTERVAL '1 microsecond'", self.written())
    }

    fn before(&self, span: &str) -> String {
        format!("{} - {span} * INTERVAL '1 microsecond'", self.now())
    }

    fn or_latest_stamp(&self, time: &str) -> String {
        let (indexed, rounding) = match self.layout.companion.contains(&SECOND) {
            true => (SECOND, "INTERVAL '0.5 seconds'"),
            false => ("stamp", "INTERVAL '0'"),
        };
        let latest = format!(
            "(SELECT max({indexed}) + {rounding} FROM {} \
             WHERE {indexed} > statement_timestamp() - {rounding})",
            self.keys_table()
        );
        format!("GREATEST({time}, {})", self.stored(&latest))
    }

    fn age(&self, time: &str) -> String {
        format!("(extract(epoch FROM {} - {time}) * 1000000)::bigint", self.now())
    }

    fn is_finite(&self, column: &str) -> String {
        format!("isfinite({column})")
    }

    // The simple query protocol returns every type as text.
    fn text(&self, column: &str) -> String {
        column.to_owned()
    }

    fn integer(&self, expression: &str) -> String {
        format!("({expression})::bigint")
    }

    fn time(&self, column: &str) -> String {
        match self.times() {
            Times::Session => read(&format!("{column}::timestamptz")),
            Times::Zoned | Times::Zoneless => read(column),
        }
    }

    fn body(&self, column: &str) -> (String, &'static str) {
        match self.layout.is(column, ColumnKind::Bytes) {
            true => (format!("replace(encode({column}, 'base64'), chr(10), '')"), "base64"),
            false => (column.to_owned(), "utf-8"),
        }
    }
}

/// The current time for writing, in the columns' type.
pub(super) fn written(times: Times) -> &'static str {
    match times {
        Times::Zoned | Times::Session => "clock_timestamp()",
        Times::Zoneless => "(clock_timestamp() AT TIME ZONE 'UTC')",
    }
}

/// The current time for comparing, in the columns' type.
pub(super) fn compared(times: Times) -> &'static str {
    match times {
        Times::Zoned | Times::Session => "statement_timestamp()",
        Times::Zoneless => "(statement_timestamp() AT TIME ZONE 'UTC')",
    }
}

/// A time in microseconds since the epoch; a time without a zone counts as UTC. Null for infinity,
/// which would otherwise fail the whole statement.
pub(super) fn read(column: &str) -> String {
    format!(
        "CASE WHEN isfinite({column}) \
         THEN (extract(epoch FROM {column}) * 1000000)::bigint END"
    )
}
