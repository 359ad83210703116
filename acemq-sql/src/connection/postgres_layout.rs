//! Reads a table's layout from PostgreSQL's catalog, on any client's connection.

use super::{link::Link, rows::RowRef};
use crate::{
    database::SqlDatabase,
    sql::{
        columns::columns,
        layout::{Column, ColumnKind, Layout, UniqueKey},
        outbox::variant::Variant,
        statement::Statement,
        table::Table,
    },
};

/// `AS MATERIALIZED` and `COMMIT AND CHAIN` need it.
const OLDEST_VERSION: i64 = 12;

columns!(SessionColumns { version, has_row_security, is_pooled });

const SESSION: SessionColumns<'_> = SessionColumns {
    version: "current_setting('server_version_num')::bigint / 10000",
    has_row_security: "row_security_active(to_regclass($1))::int::bigint",
    is_pooled: "(count(*) < 2)::int::bigint",
};

/// sqlx sends both settings at startup. A pooler applies them to its sessions with `SET` instead.
const OF_SESSION: &str =
    "FROM pg_settings WHERE name IN ('DateStyle', 'client_encoding') AND source = 'client'";

columns!(AttributeColumns { name, kind, declared, nullable, required, chars, digits });

const ATTRIBUTE: AttributeColumns<'_> = AttributeColumns {
    name: "attname::text",
    kind: "format_type(atttypid, NULL)",
    declared: "format_type(atttypid, atttypmod)",
    nullable: "(NOT attnotnull)::int::bigint",
    // A `BEFORE INSERT` row trigger (type 7) may fill any column.
    required: "(attnotnull AND NOT atthasdef AND attidentity = '' AND NOT EXISTS \
        (SELECT FROM pg_trigger WHERE tgrelid = attrelid AND tgtype & 7 = 7))::int::bigint",
    // The modifier of a varchar is its length and four bytes of header.
    chars: "CASE WHEN atttypid = 'varchar'::regtype AND atttypmod > 4 \
        THEN (atttypmod - 4)::bigint END",
    digits: "CASE WHEN atttypid IN ('timestamp'::regtype, 'timestamptz'::regtype) \
        AND atttypmod >= 0 THEN atttypmod::bigint END",
};

const OF_ATTRIBUTES: &str = "FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 \
    AND NOT attisdropped ORDER BY attnum";

columns!(KeyColumns { index, is_primary, column });

const KEY: KeyColumns<'_> = KeyColumns {
    index: "indexrelid::text",
    is_primary: "indisprimary::int::bigint",
    column: "attname::text",
};

const OF_KEYS: &str = "FROM pg_index JOIN pg_attribute ON attrelid = indrelid \
    AND attnum = ANY ((indkey::smallint[])[0:indnkeyatts - 1]) \
    WHERE indrelid = to_regclass($1) AND indisunique AND indisvalid \
    AND indpred IS NULL AND indexprs IS NULL ORDER BY indexrelid, attnum";

/// The zone that is set for this user or database, most specific first.
const STATED_ZONE: &str = "SELECT substr(setting, 10) \
    FROM pg_db_role_setting, unnest(setconfig) AS setting WHERE setting ILIKE 'timezone=%' \
    AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = session_user)) \
    AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
    ORDER BY setrole DESC, setdatabase DESC";

const READS_CONFIGURATION: &str = "SELECT 1::bigint WHERE has_table_privilege('pg_file_settings', 'SELECT') \
    AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE')";

const CONFIGURED_ZONE: &str = "SELECT setting FROM pg_file_settings \
    WHERE name ILIKE 'timezone' AND error IS NULL ORDER BY seqno DESC";

pub(crate) async fn read_layout<DB: SqlDatabase>(
    link: &mut Link<'_, DB>,
    table: &Table,
) -> sqlx::Result<Layout> {
    let query = |sql: String| Statement::new(&sql.into()).inlined().text(table.quoted('"'));
    let session = link.fetch(query(format!("SELECT {SESSION} {OF_SESSION}"))).await?;
    let session = session.first().ok_or(sqlx::Error::RowNotFound)?;
    let mut layout = Layout {
        has_row_security: session.flag(SessionColumns::has_row_security),
        is_pooled: session.flag(SessionColumns::is_pooled),
        ..Layout::default()
    };
    if let Some(version @ ..OLDEST_VERSION) = session.integer(SessionColumns::version) {
        let why = format!("PostgreSQL {version} is not supported; use {OLDEST_VERSION} or later");
        return Ok(Layout { unsupported: Some(why), ..layout });
    }
    let columns = link.fetch(query(format!("SELECT {ATTRIBUTE} {OF_ATTRIBUTES}"))).await?;
    layout.columns = columns.iter().map(column).collect();
    let keys = link.fetch(query(format!("SELECT {KEY} {OF_KEYS}"))).await?;
    layout.keys = UniqueKey::group(keys.iter().map(key).collect::<Vec<_>>());
    if Variant::of(&layout).has_local_times() && layout.is("created_at", ColumnKind::ZonelessTime) {
        let stated = first_value(link, STATED_ZONE).await?;
        layout.is_zone_assumed = stated.is_none();
        layout.zone = match stated {
            None => likely_zone(link).await?,
            stated => stated,
        };
    }
    Ok(layout)
}

/// Guesses the server's default zone. sqlx overrides it at startup, which hides it from the session.
async fn likely_zone<DB: SqlDatabase>(link: &mut Link<'_, DB>) -> sqlx::Result<Option<String>> {
    if first_value(link, READS_CONFIGURATION).await?.is_some()
        && let Some(zone) = first_value(link, CONFIGURED_ZONE).await?
    {
        return Ok(Some(zone));
    }
    // initdb gives both settings the same value.
    first_value(link, "SELECT current_setting('log_timezone')").await
}

async fn first_value<DB: SqlDatabase>(
    link: &mut Link<'_, DB>,
    sql: &str,
) -> sqlx::Result<Option<String>> {
    let rows = link.fetch(Statement::new(&sql.into()).inlined()).await?;
    Ok(rows.first().and_then(|row| row.text(0)))
}

fn key<DB: SqlDatabase>(row: RowRef<'_, DB>) -> (String, bool, String) {
    let text = |column| row.text(column).unwrap_or_default();
    (text(KeyColumns::index), row.flag(KeyColumns::is_primary), text(KeyColumns::column))
}

fn column<DB: SqlDatabase>(row: RowRef<'_, DB>) -> Column {
    let text = |column| row.text(column).unwrap_or_default();
    let kind = match &*text(AttributeColumns::kind) {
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
    Column {
        name: text(AttributeColumns::name),
        declared: text(AttributeColumns::declared),
        kinds: vec![kind],
        nullable: row.flag(AttributeColumns::nullable),
        required: row.flag(AttributeColumns::required),
        chars: row.integer(AttributeColumns::chars).map(i64::unsigned_abs),
        precision: row.integer(AttributeColumns::digits).map(i64::unsigned_abs),
        ..Column::default()
    }
}
