//! Reads a table's layout from PostgreSQL's catalog.

use sqlx::{PgConnection, Row, postgres::PgRow};

use super::PostgresDialect;
use crate::{
    database::Dialect as _,
    outbox::variant::Variant,
    statement::Statement,
    table::{Column, Key, Kind, Layout, Table},
};

/// `AS MATERIALIZED` and `COMMIT AND CHAIN` need it.
const OLDEST_VERSION: u32 = 12;

/// sqlx sends both settings at startup. A pooler applies them to its sessions with `SET` instead.
const SESSION: &str = "SELECT COALESCE(row_security_active(to_regclass($1)), false), \
    count(*) < 2 FROM pg_settings \
    WHERE name IN ('DateStyle', 'client_encoding') AND source = 'client'";

/// A `BEFORE INSERT` row trigger (type 7) may fill any column. The modifier of a varchar is its
/// length and four bytes of header.
const COLUMNS: &str = "SELECT attname::text, format_type(atttypid, NULL), \
    format_type(atttypid, atttypmod), NOT attnotnull, \
    attnotnull AND NOT atthasdef AND attidentity = '' \
    AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = attrelid AND tgtype & 7 = 7), \
    CASE WHEN atttypid = 'varchar'::regtype AND atttypmod > 4 THEN (atttypmod - 4)::bigint END, \
    CASE WHEN atttypid IN ('timestamp'::regtype, 'timestamptz'::regtype) AND atttypmod >= 0 \
    THEN atttypmod::bigint END \
    FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped \
    ORDER BY attnum";

const KEYS: &str = "SELECT indexrelid::text, indisprimary, attname::text FROM pg_index \
    JOIN pg_attribute ON attrelid = indrelid \
    AND attnum = ANY ((indkey::smallint[])[0:indnkeyatts - 1]) \
    WHERE indrelid = to_regclass($1) AND indisunique AND indisvalid \
    AND indpred IS NULL AND indexprs IS NULL ORDER BY indexrelid, attnum";

/// The zone that is set for this user or database, most specific first.
const STATED_ZONE: &str = "SELECT substr(setting, 10) \
    FROM pg_db_role_setting, unnest(setconfig) AS setting WHERE setting ILIKE 'timezone=%' \
    AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = session_user)) \
    AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
    ORDER BY setrole DESC, setdatabase DESC";

const READS_CONFIGURATION: &str = "SELECT 1 WHERE has_table_privilege('pg_file_settings', 'SELECT') \
    AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE')";

const CONFIGURED_ZONE: &str = "SELECT setting FROM pg_file_settings \
    WHERE name ILIKE 'timezone' AND error IS NULL ORDER BY seqno DESC";

pub(super) async fn introspect(
    connection: &mut PgConnection,
    table: &Table,
) -> sqlx::Result<Layout> {
    let version = connection.server_version_num().map(|number| number / 10_000);
    if let Some(version @ ..OLDEST_VERSION) = version {
        let why = format!("PostgreSQL {version} is not supported; use {OLDEST_VERSION} or later");
        return Ok(Layout { unsupported: Some(why), ..Layout::default() });
    }
    let query = |sql: &str| Statement::new(&sql.into()).inlined().text(table.quoted('"'));
    let columns = PostgresDialect::fetch(connection, query(COLUMNS)).await?;
    let keys = PostgresDialect::fetch(connection, query(KEYS)).await?;
    let session = PostgresDialect::fetch(connection, query(SESSION)).await?;
    let session = session.first().ok_or(sqlx::Error::RowNotFound)?;
    let key = |row: &PgRow| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?));
    let mut layout = Layout {
        columns: columns.iter().map(column).collect::<sqlx::Result<_>>()?,
        keys: Key::group(keys.iter().map(key).collect::<sqlx::Result<Vec<_>>>()?),
        has_row_security: session.try_get(0)?,
        is_pooled: session.try_get(1)?,
        ..Layout::default()
    };
    if Variant::of(&layout).has_local_times() && layout.is("created_at", Kind::ZonelessTime) {
        let stated = first_value(connection, STATED_ZONE).await?;
        layout.is_zone_assumed = stated.is_none();
        layout.zone = match stated {
            None => likely_zone(connection).await?,
            stated => stated,
        };
    }
    Ok(layout)
}

/// Guesses the server's default zone. sqlx overrides it at startup, which hides it from the session.
async fn likely_zone(connection: &mut PgConnection) -> sqlx::Result<Option<String>> {
    if first_value(connection, READS_CONFIGURATION).await?.is_some()
        && let Some(zone) = first_value(connection, CONFIGURED_ZONE).await?
    {
        return Ok(Some(zone));
    }
    // initdb gives both settings the same value.
    first_value(connection, "SHOW log_timezone").await
}

async fn first_value(connection: &mut PgConnection, sql: &str) -> sqlx::Result<Option<String>> {
    let rows = PostgresDialect::fetch(connection, Statement::new(&sql.into()).inlined());
    Ok(rows.await?.first().and_then(|row| PostgresDialect::text(row, 0)))
}

fn column(row: &PgRow) -> sqlx::Result<Column> {
    let number = |column| PostgresDialect::integer(row, column).map(i64::unsigned_abs);
    let kind = match row.try_get(1)? {
        "boolean" => Kind::Boolean,
        "bytea" => Kind::Bytes,
        "character varying" | "text" => Kind::Text,
        "json" | "jsonb" => Kind::Json,
        "smallint" | "integer" | "bigint" => Kind::Integer,
        "timestamp with time zone" => Kind::Time,
        "timestamp without time zone" => Kind::ZonelessTime,
        "uuid" => Kind::Uuid,
        _ => Kind::Other,
    };
    Ok(Column {
        name: row.try_get(0)?,
        declared: row.try_get(2)?,
        kinds: vec![kind],
        nullable: row.try_get(3)?,
        required: row.try_get(4)?,
        chars: number(5),
        precision: number(6),
        ..Column::default()
    })
}
