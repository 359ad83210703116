//! Checks for a PostgreSQL table that may belong to another service.

use sqlx::{PgPool, Row as _};

use super::finding::{Finding, Status};

/// The tables that a plain name reaches, although PostgreSQL would create it in another schema.
const IN_LATER_SCHEMA: &str = "SELECT relname::text, nspname::text, current_schema()::text \
    FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace \
    WHERE relkind IN ('r', 'p') AND nspname <> current_schema() \
    AND pg_table_is_visible(pg_class.oid)";

/// A name with a schema is never reported.
pub(super) async fn check(pool: &PgPool, tables: &[&str]) -> Vec<Finding> {
    let findings = in_later_schema(pool, tables).await;
    findings.unwrap_or_else(|error| {
        vec![Status::Unknown.of("search path", format!("cannot read the catalog: {error}"))]
    })
}

async fn in_later_schema(pool: &PgPool, tables: &[&str]) -> sqlx::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    // Unprepared, for a pooler.
    for row in sqlx::raw_sql(IN_LATER_SCHEMA).fetch_all(pool).await? {
        let table: &str = row.try_get(0)?;
        if !tables.contains(&table) {
            continue;
        }
        let found: &str = row.try_get(1)?;
        let first: &str = row.try_get(2)?;
        let text = format!(
            "{first}.{table} does not exist, so {found}.{table} is used, which may be another \
             service's"
        );
        let advice = format!(
            "if it is, create {first}.{table}; otherwise set the store's `schema` to {found:?}, \
             and name the table here as {found}.{table}"
        );
        findings.push(Status::Warning.of("search path", text).about(table).advise(advice));
    }
    Ok(findings)
}
