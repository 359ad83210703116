//! Reads a table's layout from the information schema.

use sqlx::{MySql, MySqlConnection, Row as _, mysql::MySqlRow};

use super::{MySqlDialect, syntax::cast, text::literal};
use crate::{
    database::{Catalog, Dialect as _},
    sql::{
        columns::columns,
        layout::{Column, ColumnKind, Layout, UniqueKey},
        statement::Statement,
        table::Table,
    },
};

// MySQL labels the catalog's columns in upper case, and MariaDB in lower case.
columns!(ServerColumns { version, max_packet, engine });
columns! {
    Described {
        name, declared, data_type, charset, collation, chars, bytes, precision, nullable, required,
    }
}
columns!(KeyColumns { name, is_primary, column });

impl Catalog<MySql> for MySqlDialect {
    async fn introspect(connection: &mut MySqlConnection, table: &Table) -> sqlx::Result<Layout> {
        let schema = table.schema().map_or_else(|| "DATABASE()".to_owned(), literal);
        let this =
            format!("WHERE table_schema = {schema} AND table_name = {}", literal(table.name()));
        let server = ServerColumns {
            version: &cast("VERSION()"),
            max_packet: "@@max_allowed_packet",
            engine: &format!("(SELECT {} FROM information_schema.tables {this})", cast("engine")),
        };
        let server = format!("SELECT {server}");
        let columns = Described {
            name: &cast("column_name"),
            declared: &cast("column_type"),
            data_type: &cast("data_type"),
            charset: &cast("character_set_name"),
            collation: &cast("collation_name"),
            chars: "character_maximum_length",
            bytes: "character_octet_length",
            precision: "datetime_precision",
            nullable: "is_nullable = 'YES'",
            required: "is_nullable = 'NO' AND column_default IS NULL \
                AND extra NOT LIKE '%auto_increment%' AND extra NOT LIKE '%GENERATED%'",
        };
        let columns = format!(
            "SELECT {columns} FROM information_schema.columns {this} ORDER BY ordinal_position"
        );
        let keys = KeyColumns {
            name: &cast("index_name"),
            is_primary: "index_name = 'PRIMARY'",
            column: &cast("column_name"),
        };
        let keys =
            format!("SELECT {keys} FROM information_schema.statistics {this} AND non_unique = 0");
        // Columns first: a table that is created meanwhile then counts as missing, not as incompatible.
        let columns = Self::fetch(connection, Statement::new(&columns.into())).await?;
        let server = Self::fetch(connection, Statement::new(&server.into())).await?;
        let server = server.first().ok_or(sqlx::Error::RowNotFound)?;
        let keys = Self::fetch(connection, Statement::new(&keys.into())).await?;
        let version = text(server, ServerColumns::version);
        let engine = text(server, ServerColumns::engine);
        let key = |row| {
            (
                text(row, KeyColumns::name),
                flag(row, KeyColumns::is_primary),
                text(row, KeyColumns::column),
            )
        };
        let fault = (engine != "InnoDB").then(|| format!("its engine is {engine:?}, not InnoDB"));
        Ok(Layout {
            columns: columns.iter().map(column).collect(),
            keys: UniqueKey::group(keys.iter().map(key)),
            faults: fault.into_iter().collect(),
            unsupported: unsupported(&version),
            max_statement_bytes: number(server, ServerColumns::max_packet),
            is_mariadb: version.contains("MariaDB"),
            ..Layout::default()
        })
    }

    async fn unsupported_setting(
        connection: &mut MySqlConnection,
        needs_read_committed: bool,
    ) -> sqlx::Result<Option<&'static str>> {
        // Selecting a variable fails if the server does not have it, and binlog_format is deprecated.
        let show = "SHOW SESSION VARIABLES \
        WHERE variable_name IN ('autocommit', 'binlog_format', 'log_bin', 'sql_log_bin')";
        let rows = Self::fetch(connection, Statement::new(&show.into())).await?;
        let mut variables = Vec::<(&str, &str)>::new();
        for row in &rows {
            variables
                .push((row.try_get_unchecked("Variable_name")?, row.try_get_unchecked("Value")?));
        }
        let is = |name, value| variables.contains(&(name, value));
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
    let mut declared = text(row, Described::declared);
    let charset = text(row, Described::charset);
    let kind = match text(row, Described::data_type).as_str() {
        // Other character sets replace unsupported characters with `?`, and `char` drops trailing
        // spaces.
        "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" if charset == "utf8mb4" => {
            ColumnKind::Text
        }
        "char" if declared == "char(36)" => ColumnKind::Uuid,
        "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => ColumnKind::Bytes,
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => ColumnKind::Integer,
        "json" => ColumnKind::Json,
        "datetime" => ColumnKind::ZonelessTime,
        "timestamp" => ColumnKind::SessionTime,
        _ => ColumnKind::Other,
    };
    if kind == ColumnKind::Other && !matches!(charset.as_str(), "" | "utf8mb4") {
        declared = format!("{declared} CHARACTER SET {charset}, not utf8mb4");
    }
    // UUIDs are added in one spelling, so their length and collation do not matter.
    let is_text = kind == ColumnKind::Text;
    Column {
        name: text(row, Described::name),
        declared,
        kinds: vec![kind],
        nullable: flag(row, Described::nullable),
        required: flag(row, Described::required),
        chars: number(row, Described::chars).filter(|_| is_text),
        bytes: number(row, Described::bytes),
        precision: number(row, Described::precision),
        loose: Some(text(row, Described::collation))
            .filter(|name| is_text && !compares_bytes(name)),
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
