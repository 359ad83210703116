//! The definition of a table, and its DDL.

use super::{database::Database, encoding::KEY_WIDTH};

#[derive(Clone, Copy, Debug)]
pub(super) enum Column {
    Integer,
    Text(usize),
    LongText,
}

#[derive(Debug)]
pub(super) struct Schema {
    pub(super) default_name: &'static str,
    /// The columns after `id`, the primary key.
    pub(super) columns: &'static [(&'static str, Column)],
    /// The columns of the only other index.
    pub(super) index: &'static str,
}

impl Schema {
    pub(super) fn statements<C>(&self, table: &str, database: &Database<C>) -> [String; 2] {
        let Database { short_text, long_text, .. } = database;
        let mut columns = vec![format!("id {short_text}({KEY_WIDTH}) NOT NULL PRIMARY KEY")];
        columns.extend(self.columns.iter().map(|(name, column)| match column {
            Column::Integer => format!("{name} BIGINT"),
            Column::Text(width) => format!("{name} {short_text}({width})"),
            Column::LongText => format!("{name} {long_text}"),
        }));
        let unqualified = table.rsplit('.').next().unwrap_or(table);
        [
            format!("CREATE TABLE {table} ({})", columns.join(", ")),
            format!("CREATE INDEX {unqualified}_by_time ON {table} ({})", self.index),
        ]
    }

    pub(super) fn column_list(&self) -> String {
        let names: Vec<_> = self.columns.iter().map(|(name, _)| *name).collect();
        format!("id, {}", names.join(", "))
    }
}

pub(super) fn placeholders(count: usize) -> String {
    vec!["?"; count].join(", ")
}
