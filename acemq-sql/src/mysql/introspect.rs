//! Reads a table's layout from the information schema.

use sqlx::{MySqlConnection, mysql::MySqlRow};

use super::{MySqlDialect, cast, text::literal};
use crate::{
    database::Dialect as _,
    statement::Statement,
    table::{Column, Key, Kind, Layout, Table},
};

pub(super) async fn introspect(
    connection: &mut MySqlConnection,
    table: &Table,
) -> sqlx::Result<Layout> {
    let schema = table.schema().map_or_else(|| "DATABASE()".to_owned(), literal);
    let this = format!("WHERE table_schema = {schema} AND table_name = {}", literal(table.name()));
    let server = format!(
        "SELECT {}, @@max_allowed_packet, (SELECT {} FROM information_schema.tables {this})",
        cast("VERSION()"),
        cast("engine")
    );
    let texts = ["column_name", "column_type", "data_type", "character_set_name", "collation_name"];
    let columns = format!(
        "SELECT {}, character_maximum_length, character_octet_length, datetime_precision, \
         is_nullable = 'YES', is_nullable = 'NO' AND column_default IS NULL \
         AND extra NOT LIKE '%auto_increment%' AND extra NOT LIKE '%GENERATED%' \
         FROM information_schema.columns {this} ORDER BY ordinal_position",
        texts.map(cast).join(", ")
    );
    let keys = format!(
        "SELECT {}, index_name = 'PRIMARY', {} FROM information_schema.statistics {this} \
         AND non_unique = 0",
        cast("index_name"),
        cast("column_name")
    );
    // Columns first: a table that is created meanwhile then counts as missing, not as incompatible.
    let columns = MySqlDialect::fetch(connection, Statement::new(&columns.into())).await?;
    let server = MySqlDialect::fetch(connection, Statement::new(&server.into())).await?;
    let server = server.first().ok_or(sqlx::Error::RowNotFound)?;
    let keys = MySqlDialect::fetch(connection, Statement::new(&keys.into())).await?;
    let (version, engine) = (text(server, 0), text(server, 2));
    let fault = (engine != "InnoDB").then(|| format!("its engine is {engine:?}, not InnoDB"));
    Ok(Layout {
        columns: columns.iter().map(column).collect(),
        keys: Key::group(keys.iter().map(|row| (text(row, 0), flag(row, 1), text(row, 2)))),
        faults: fault.into_iter().collect(),
        unsupported: unsupported(&version),
        max_statement_bytes: number(server, 1),
        is_mariadb: version.contains("MariaDB"),
        ..Layout::default()
    })
}

pub(super) async fn unsupported_setting(
    connection: &mut MySqlConnection,
    needs_read_committed: bool,
) -> sqlx::Result<Option<&'static str>> {
    // Selecting a variable fails if the server does not have it, and binlog_format is deprecated.
    let show = "SHOW SESSION VARIABLES \
        WHERE variable_name IN ('autocommit', 'binlog_format', 'log_bin', 'sql_log_bin')";
    let rows = MySqlDialect::fetch(connection, Statement::new(&show.into())).await?;
    let is = |name, value| rows.iter().any(|row| text(row, 0) == name && text(row, 1) == value);
    let logs_statements =
        is("log_bin", "ON") && is("sql_log_bin", "ON") && is("binlog_format", "STATEMENT");
    Ok(if is("autocommit", "OFF") {
        Some(
            "autocommit=0 is not supported, because the store's writes would not commit; set \
             autocommit=1 on the server or for the pool's sessions, then restart the service",
        )
    } else if logs_statements && needs_read_committed {
        Some(
            "binlog_format=STATEMENT is not supported, because it cannot log writes at READ \
             COMMITTED; set binlog_format to ROW or MIXED, then restart the service",
        )
    } else {
        None
    })
}

/// `SKIP LOCKED` needs MariaDB 10.6, and invisible columns MySQL 8.0.23.
fn unsupported(version: &str) -> Option<String> {
    let oldest: &[u32] = if version.contains("MariaDB") { &[10, 6] } else { &[8, 0, 23] };
    let numbers = version.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
    numbers.lt(oldest.iter().copied()).then(|| {
        format!(
            "server version {version} is not supported; use MySQL 8.0.23, MariaDB 10.6 or later"
        )
    })
}

fn column(row: &MySqlRow) -> Column {
    let (mut declared, charset) = (text(row, 1), text(row, 3));
    let kind = match text(row, 2).as_str() {
        // Other character sets replace unsupported characters with `?`, and `char` drops trailing
        // spaces.
        "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" if charset == "utf8mb4" => {
            Kind::Text
        }
        "char" if declared == "char(36)" => Kind::Uuid,
        "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => Kind::Bytes,
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => Kind::Integer,
        "json" => Kind::Json,
        "datetime" => Kind::ZonelessTime,
        "timestamp" => Kind::SessionTime,
        _ => Kind::Other,
    };
    if kind == Kind::Other && !matches!(charset.as_str(), "" | "utf8mb4") {
        declared = format!("{declared} CHARACTER SET {charset}, not utf8mb4");
    }
    // UUIDs are added in one spelling, so their length and collation do not matter.
    let is_text = kind == Kind::Text;
    Column {
        name: text(row, 0),
        declared,
        kinds: vec![kind],
        nullable: flag(row, 8),
        required: flag(row, 9),
        chars: number(row, 5).filter(|_| is_text),
        bytes: number(row, 6),
        precision: number(row, 7),
        loose: Some(text(row, 4)).filter(|name| is_text && !compares_bytes(name)),
    }
}

/// Whether a collation distinguishes all strings, including by trailing spaces.
fn compares_bytes(collation: &str) -> bool {
    collation.ends_with("_nopad_bin") || collation == "utf8mb4_0900_bin"
}

fn text(row: &MySqlRow, column: usize) -> String {
    MySqlDialect::text(row, column).unwrap_or_default()
}

fn number(row: &MySqlRow, column: usize) -> Option<u64> {
    MySqlDialect::integer(row, column).map(i64::unsigned_abs)
}

fn flag(row: &MySqlRow, column: usize) -> bool {
    number(row, column) == Some(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_server_version_is_unsupported() {
        for version in ["8.0.23", "8.4.2-log", "9.6.0", "10.6.0-MariaDB", "11.4.2-MariaDB-ubu2404"]
        {
            assert_eq!(unsupported(version), None);
        }
        for version in ["5.7.44-log", "8.0.22", "8.0.11-TiDB-v7.5.0", "10.5.29-MariaDB"] {
            assert!(unsupported(version).unwrap().contains(version));
        }
    }
}
