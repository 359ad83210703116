//! Finds what setup would otherwise accept in silence.

use sqlx::{PgConnection, Postgres};

use crate::{
    connection::link::Link,
    sql::{statement::Statement, table::Table},
};

/// PostgreSQL looks for a table along the whole `search_path`, but creates it in the first schema.
const LATER_SCHEMA: &str = "SELECT nspname::text, current_schema()::text FROM pg_class \
    JOIN pg_namespace ON pg_namespace.oid = relnamespace \
    WHERE pg_class.oid = to_regclass($1) AND nspname <> current_schema()";

/// `IF NOT EXISTS` accepts such an index, but no query uses it.
const INVALID_INDEXES: &str = "SELECT indexrelid::regclass::text FROM pg_index \
    WHERE indrelid = to_regclass($1) AND NOT indisvalid";

pub(super) async fn warnings(
    connection: &mut PgConnection,
    table: &Table,
) -> sqlx::Result<Vec<String>> {
    let mut link = Link::<Postgres>::Sqlx(connection);
    let query = |sql: &str| Statement::new(&sql.into()).inlined().text(table.quoted('"'));
    let mut warnings = Vec::new();
    if table.schema().is_none()
        && let Some(row) = link.fetch(query(LATER_SCHEMA)).await?.first()
        && let Some((found, first)) = row.text(0).zip(row.text(1))
    {
        warnings.push(format!(
            "using {found}.{table}, which the search_path reaches, instead of creating \
             {first}.{table}; if it is another service's table, set the store's `schema` (or \
             --schema) to {first:?}, and otherwise to {found:?}"
        ));
    }
    for index in link.fetch(query(INVALID_INDEXES)).await?.texts() {
        warnings.push(format!(
            "index {index} is invalid, so queries cannot use it; unless it is still being built, \
             run: REINDEX INDEX CONCURRENTLY {index}"
        ));
    }
    Ok(warnings)
}
