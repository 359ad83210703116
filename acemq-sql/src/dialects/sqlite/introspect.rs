//! Reads a table's layout from SQLite's pragmas.

use sqlx::{Row as _, Sqlite, SqliteConnection, sqlite::SqliteRow};

use super::SqliteDialect;
use crate::{
    database::{Catalog, Dialect as _},
    sql::{
        layout::{Column, ColumnKind, Layout, UniqueKey},
        statement::Statement,
        table::Table,
    },
};

const COLUMNS: &str = "SELECT name, type, \"notnull\" = 0 AS nullable, \"notnull\" = 1 \
    AND dflt_value IS NULL AND NOT (pk = 1 AND upper(type) = 'INTEGER') AS required \
    FROM pragma_table_info($1, $2)";

/// An `INTEGER PRIMARY KEY` has no index.
const KEYS: &str = "SELECT '' AS key_name, 1 AS is_primary, name AS column_name \
    FROM pragma_table_info($1, $2) WHERE pk > 0 UNION ALL \
    SELECT i.name, 0, c.name FROM pragma_index_list($1, $2) AS i, pragma_index_info(i.name, $2) AS c \
    WHERE i.\"unique\" AND NOT i.partial";

impl Catalog<Sqlite> for SqliteDialect {
    async fn introspect(connection: &mut SqliteConnection, table: &Table) -> sqlx::Result<Layout> {
        let query = |sql: &str| {
            let statement = Statement::new(&sql.into()).uncached();
            statement.text(table.name()).text(table.schema().unwrap_or("main"))
        };
        // The column of an index on an expression has no name.
        let text = |row: &SqliteRow, name: &str| {
            row.try_get_unchecked::<String, _>(name).unwrap_or_default()
        };
        let flag =
            |row: &SqliteRow, name: &str| matches!(row.try_get_unchecked::<i64, _>(name), Ok(1));
        let columns = Self::fetch(connection, query(COLUMNS)).await?;
        let keys = Self::fetch(connection, query(KEYS)).await?;
        // Lengths are declared and not enforced.
        let column = |row| Column {
            name: text(row, "name"),
            declared: text(row, "type"),
            kinds: kinds(&text(row, "type")),
            nullable: flag(row, "nullable"),
            required: flag(row, "required"),
            ..Column::default()
        };
        let mut keys =
            UniqueKey::group(keys.iter().map(|row| {
                (text(row, "key_name"), flag(row, "is_primary"), text(row, "column_name"))
            }));
        // There are no partitions, and the first insert comes before the key is known.
        keys.retain(|key| !key.is_on(&["id", "created_at"]));
        Ok(Layout { columns: columns.iter().map(column).collect(), keys, ..Layout::default() })
    }
}

/// SQLite does not enforce types, so the declared type only indicates the content.
fn kinds(declared: &str) -> Vec<ColumnKind> {
    let declared = declared.to_ascii_uppercase();
    let kinds: [(&[&str], &[ColumnKind]); 6] = [
        (&["INT"], &[ColumnKind::Integer]),
        (&["CHAR", "TEXT", "CLOB"], &[ColumnKind::Text, ColumnKind::Time]),
        (&["DATE", "TIME"], &[ColumnKind::Time]),
        (&["BLOB", "BYTEA"], &[ColumnKind::Bytes]),
        (&["BOOL"], &[ColumnKind::Boolean]),
        (&["JSON"], &[ColumnKind::Json]),
    ];
    let found = kinds.iter().find(|(parts, _)| parts.iter().any(|part| declared.contains(part)));
    found.map_or_else(|| vec![ColumnKind::Other], |(_, kinds)| kinds.to_vec())
}
