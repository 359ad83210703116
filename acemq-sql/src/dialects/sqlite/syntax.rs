//! SQL expressions for SQLite.

use crate::sql::{
    layout::Layout, outbox::stamps::KEYS, statement::Batch, syntax::Syntax, table::Table,
};

/// Milliseconds, padded to the six digits that other libraries write.
pub(super) const NOW: &str = "strftime('%Y-%m-%d %H:%M:%f000', 'now')";

pub(super) struct SqliteSyntax<'t> {
    pub(super) table: &'t Table,
    pub(super) layout: &'t Layout,
}

impl SqliteSyntax<'_> {
    pub(super) fn keys_table(&self) -> String {
        self.table.with_suffix(KEYS).quoted(Self::QUOTE)
    }
}

impl Syntax for SqliteSyntax<'_> {
    fn table(&self) -> String {
        self.table.quoted(Self::QUOTE)
    }

    fn find_index(&self, name: &str) -> String {
        let schema = self.table.prefix(Self::QUOTE);
        format!("SELECT 1 FROM {schema}sqlite_master WHERE name = '{name}' COLLATE NOCASE")
    }

    fn find_readable(&self, column: &str) -> String {
        let (schema, table) = (self.table.schema().unwrap_or("main"), self.table.name());
        format!("SELECT 1 FROM pragma_table_info('{table}', '{schema}') WHERE name = '{column}'")
    }

    // Writers poll for the lock instead of queueing, and the pool's busy timeout bounds the wait.
    fn briefly(&self, statement: &str) -> String {
        statement.to_owned()
    }

    fn is_in(column: &str, list: &str) -> String {
        format!("{column} IN (SELECT value FROM json_each({list}))")
    }

    fn delete_batch(&self, key: &str, condition: &str, order_by: &str) -> Batch {
        let t = self.table();
        Batch::at_once(format!(
            "DELETE FROM {t} WHERE {key} IN \
             (SELECT {key} FROM {t} WHERE {condition}{order_by} LIMIT $1)"
        ))
    }

    fn unindexed(&self, condition: &str) -> String {
        format!("+{condition}")
    }

    // There is no failover, and an update would take the write lock.
    fn writable_check(&self) -> String {
        String::new()
    }

    fn now(&self) -> &'static str {
        NOW
    }

    fn after(&self, span: &str) -> String {
        later(span)
    }

    fn before(&self, span: &str) -> String {
        later(&format!("-{span}"))
    }

    // Every number sorts before all text. Python and JDBC store milliseconds, but a count that would be
    // before 2001 probably has another unit.
    fn is_until(&self, column: &str, time: &str) -> String {
        format!(
            "{column} <= {time} AND CASE typeof({column}) WHEN 'integer' \
             THEN {column} BETWEEN 1e12 AND unixepoch({time}, 'subsec') * 1000 \
             ELSE {column} GLOB '????-??-??*' END"
        )
    }

    fn or_latest_stamp(&self, time: &str) -> String {
        format!("max({time}, COALESCE((SELECT max(stamp) FROM {}), ''))", self.keys_table())
    }

    // JDBC stores milliseconds, and a Go driver appends a zone name.
    fn age(&self, time: &str) -> String {
        let day = format!(
            "CASE typeof({time}) WHEN 'integer' THEN julianday({time} / 1000.0, 'unixepoch') \
             ELSE julianday(replace({time}, ' +0000 UTC', '')) END"
        );
        format!("CAST((julianday('now') - {day}) * 86400000000 AS INTEGER)")
    }

    fn text(&self, column: &str) -> String {
        format!("CAST({column} AS TEXT)")
    }

    fn integer(&self, expression: &str) -> String {
        format!("CAST({expression} AS INTEGER)")
    }

    fn body(&self, column: &str) -> (String, &'static str) {
        (format!("CAST({column} AS BLOB)"), "utf-8")
    }
}

/// The time that many microseconds from now. SQLite counts milliseconds; rounding away from zero
/// keeps a short lease from being expired when it is written.
pub(super) fn later(micros: &str) -> String {
    later_than("'now'", micros)
}

/// Like [`later`], from another time.
pub(super) fn later_than(time: &str, micros: &str) -> String {
    let millis = format!("(({micros} + 999 * sign({micros})) / 1000)");
    format!("strftime('%Y-%m-%d %H:%M:%f000', {time}, printf('%+.3f seconds', {millis} / 1000.0))")
}
