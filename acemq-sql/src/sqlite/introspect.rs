//! Reads a table's layout from SQLite's pragmas.

use sqlx::{SqliteConnection, sqlite::SqliteRow};

use super::SqliteDialect;
use crate::{
    database::Dialect as _,
    statement::Statement,
    table::{Column, Key, Kind, Layout, Table},
};

const COLUMNS: &str = "SELECT name, type, \"notnull\" = 0, \"notnull\" = 1 AND dflt_value IS NULL \
    AND NOT (pk = 1 AND upper(type) = 'INTEGER') FROM pragma_table_info($1, $2)";

/// An `INTEGER PRIMARY KEY` has no index.
const KEYS: &str = "SELECT '', 1, name FROM pragma_table_info($1, $2) WHERE pk > 0 UNION ALL \
    SELECT i.name, 0, c.name FROM pragma_index_list($1, $2) AS i, pragma_index_info(i.name, $2) AS c \
    WHERE i.\"unique\" AND NOT i.partial";

pub(super) async fn introspect(
    connection: &mut SqliteConnection,
    table: &Table,
) -> sqlx::Result<Layout> {
    let query = |sql: &str| {
        let statement = Statement::new(&sql.into()).uncached();
        statement.text(table.name()).text(table.schema().unwrap_or("main"))
    };
    let text = |row: &SqliteRow, column| SqliteDialect::text(row, column).unwrap_or_default();
    let flag = |row: &SqliteRow, column| SqliteDialect::integer(row, column) == Some(1);
    let columns = SqliteDialect::fetch(connection, query(COLUMNS)).await?;
    let keys = SqliteDialect::fetch(connection, query(KEYS)).await?;
    // Lengths are declared and not enforced.
    let column = |row| Column {
        name: text(row, 0),
        declared: text(row, 1),
        kinds: kinds(&text(row, 1)),
        nullable: flag(row, 2),
        required: flag(row, 3),
        ..Column::default()
    };
    let mut keys = Key::group(keys.iter().map(|row| (text(row, 0), flag(row, 1), text(row, 2))));
    // There are no partitions, and the first insert comes before the key is known.
    keys.retain(|key| !key.is_on(&["id", "created_at"]));
    Ok(Layout { columns: columns.iter().map(column).collect(), keys, ..Layout::default() })
}

/// SQLite does not enforce types, so the declared type only indicates the content.
fn kinds(declared: &str) -> Vec<Kind> {
    let declared = declared.to_ascii_uppercase();
    let kinds: [(&[&str], &[Kind]); 6] = [
        (&["INT"], &[Kind::Integer]),
        (&["CHAR", "TEXT", "CLOB"], &[Kind::Text, Kind::Time]),
        (&["DATE", "TIME"], &[Kind::Time]),
        (&["BLOB", "BYTEA"], &[Kind::Bytes]),
        (&["BOOL"], &[Kind::Boolean]),
        (&["JSON"], &[Kind::Json]),
    ];
    let found = kinds.iter().find(|(parts, _)| parts.iter().any(|part| declared.contains(part)));
    found.map_or_else(|| vec![Kind::Other], |(_, kinds)| kinds.to_vec())
}
