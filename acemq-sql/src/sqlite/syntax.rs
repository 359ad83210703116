//! SQL expressions for SQLite.

use super::{NOW, later};
use crate::{syntax::Syntax, table::Table};

pub(super) struct SqliteSyntax<'t> {
    pub(super) table: &'t Table,
}

impl Syntax for SqliteSyntax<'_> {
    fn table(&self) -> String {
        self.table.quoted('"')
    }

    fn id_in_list(&self) -> String {
        "id IN (SELECT value FROM json_each($1))".to_owned()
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
