//! Reads a table's layout from PostgreSQL's catalog.

use sqlx::{PgConnection, Postgres, Row, postgres::PgRow};

use super::PostgresDialect;
use crate::{
    database::{Catalog, Dialect as _},
    sql::{
        layout::{Column, ColumnKind, Layout, UniqueKey},
        outbox::variant::Variant,
        statement::Statement,
        table::Table,
    },
};

/// `AS MATERIALIZED` and `COMMIT AND CHAIN` need it.
const OLDEST_VERSION: u32 = 12;

/// sqlx sends both settings at startup. A pooler applies them to its sessions with `SET` instead.
const SESSION: &str = "SELECT COALESCE(row_security_active(to_regclass($1)), false) \
    AS has_row_security, count(*) < 2 AS is_pooled FROM pg_settings \
    WHERE name IN ('DateStyle', 'client_encoding') AND source = 'client'";

/// A `BEFORE INSERT` row trigger (type 7) may fill any column. The modifier of a varchar is its
/// length and four bytes of header.
const COLUMNS: &str = "SELECT attname::text, format_type(atttypid, NULL) AS type, \
    format_type(atttypid, atttypmod) AS declared, NOT attnotnull AS nullable, \
    attnotnull AND NOT atthasdef AND attidentity = '' \
    AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = attrelid AND tgtype & 7 = 7) AS required, \
    CASE WHEN atttypid = 'varchar'::regtype AND atttypmod > 4 \
    THEN (atttypmod - 4)::bigint END AS chars, \
    CASE WHEN atttypid IN ('timestamp'::regtype, 'timestamptz'::regtype) AND atttypmod >= 0 \
    THEN atttypmod::bigint END AS digits \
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

impl Catalog<Postgres> for PostgresDialect {
    async fn introspect(connection: &mut PgConnection, table: &Table) -> sqlx::Result<Layout> {
        let version = connection.server_version_num().map(|number| number / 10_000);
        if let Some(version @ ..OLDEST_VERSION) = version {
            let why =
                format!("PostgreSQL {version} is not supported; use {OLDEST_VERSION} or later");
            return Ok(Layout { unsupported: Some(why), ..Layout::default() });
        }
        let query = |sql: &str| Statement::new(&sql.into()).inlined().text(table.quoted('"'));
        let columns = Self::fetch(connection, query(COLUMNS)).await?;
        let keys = Self::fetch(connection, query(KEYS)).await?;
        let session = Self::fetch(connection, query(SESSION)).await?;
        let session = session.first().ok_or(sqlx::Error::RowNotFound)?;
        let key = |row: &PgRow| {
            Ok((row.try_get("indexrelid")?, row.try_get("indisprimary")?, row.try_get("attname")?))
        };
        let mut layout = Layout {
            columns: columns.iter().map(column).collect::<sqlx::Result<_>>()?,
            keys: UniqueKey::group(keys.iter().map(key).collect::<sqlx::Result<Vec<_>>>()?),
            has_row_security: session.try_get("has_row_security")?,
            is_pooled: session.try_get("is_pooled")?,
            ..Layout::default()
        };
        if Variant::of(&layout).has_local_times()
            && layout.is("created_at", ColumnKind::ZonelessTime)
        {
            let stated = first_value(connection, STATED_ZONE).await?;
            layout.is_zone_assumed = stated.is_none();
            layout.zone = match stated {
                None => likely_zone(connection).await?,
                stated => stated,
            };
        }
        Ok(layout)
    }

    async fn setup_warnings(
        connection: &mut PgConnection,
        table: &Table,
    ) -> sqlx::Result<Vec<String>> {
        super::setup::warnings(connection, table).await
    }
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
    let number = |name| row.try_get::<Option<i64>, &str>(name);
    let kind = match row.try_get("type")? {
        "boolean" => ColumnKind::Boolean,
        "bytea" => ColumnKind::Bytes,
        "character varying" | "text" => ColumnKind::Text,
        "json" | "jsonb" => ColumnKind::Json,
        "smallint" | "integer" | "bigint" => ColumnKind::Integer,
        "timestamp with time zone" => ColumnKind::Time,
        "timestamp without time zone" => ColumnKind::ZonelessTime,
        "uuid" => ColumnKind::Uuid,
        _ => ColumnKind::Other,
    };
    Ok(Column {
        name: row.try_get("attname")?,
        declared: row.try_get("declared")?,
        kinds: vec![kind],
        nullable: row.try_get("nullable")?,
        required: row.try_get("required")?,
        chars: number("chars")?.map(i64::unsigned_abs),
        precision: number("digits")?.map(i64::unsigned_abs),
        ..Column::default()
    })
}
