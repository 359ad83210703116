//! Checks for a database that takes no writes, such as the old primary after a failover.

use sqlx::{MySqlPool, PgPool, Row as _};

use super::finding::{Finding, Status};
use crate::database::Database;

const CHECK: &str = "writes";

/// A row if this session is read-only, which says whether the sessions of other users are too.
const POSTGRES: &str = "\
    SELECT pg_is_in_recovery() OR source NOT IN ('user', 'database user', 'client', 'session') \
    FROM pg_settings WHERE name = 'default_transaction_read_only' \
    AND (pg_is_in_recovery() OR setting = 'on')";

/// The variables that make the server read-only. MariaDB before 11.1 has only the older name of the last.
const MYSQL: &str = "SHOW GLOBAL VARIABLES WHERE value <> 'OFF' AND variable_name IN \
    ('read_only', 'innodb_read_only', 'tx_read_only', 'transaction_read_only')";

/// Each read-only schema, and the session's schema. MariaDB has none, and skips the comment.
const MYSQL_SCHEMAS: &str = "SELECT '', '' FROM DUAL WHERE FALSE /*!80022 UNION ALL \
    SELECT schema_name, DATABASE() FROM information_schema.schemata_extensions \
    WHERE options LIKE '%READ ONLY=1%' */";

/// Each of the `tables` is `NAME` or `SCHEMA.NAME`.
pub(super) async fn check(database: &Database, tables: &[&str]) -> Option<Finding> {
    let found = match database {
        Database::MySql(pool) => on_mysql(pool, tables).await,
        Database::Postgres(pool) => on_postgres(pool).await,
        Database::Sqlite(_) => return None,
    };
    found.unwrap_or_else(|error| {
        Some(Status::Unknown.of(CHECK, format!("cannot read the server's settings: {error}")))
    })
}

async fn on_postgres(pool: &PgPool) -> sqlx::Result<Option<Finding>> {
    // Unprepared, for a pooler.
    let Some(row) = sqlx::raw_sql(POSTGRES).fetch_all(pool).await?.pop() else { return Ok(None) };
    let applies_to_all: bool = row.try_get(0)?;
    if applies_to_all {
        return Ok(Some(problem("default_transaction_read_only")));
    }
    // That is a usual precaution for an operator's user.
    let text = "this user's sessions are read-only, which hides whether the database is";
    Ok(Some(Status::Unknown.of(CHECK, text)))
}

async fn on_mysql(pool: &MySqlPool, tables: &[&str]) -> sqlx::Result<Option<Finding>> {
    if let Some(variable) = sqlx::raw_sql(MYSQL).fetch_all(pool).await?.first() {
        return Ok(Some(problem(variable.try_get_unchecked(0)?)));
    }
    for row in sqlx::raw_sql(MYSQL_SCHEMAS).fetch_all(pool).await? {
        let read_only: &str = row.try_get_unchecked(0)?;
        let current: Option<&str> = row.try_get_unchecked(1)?;
        let is_inside = |table: &&str| {
            table.split_once('.').map(|(schema, _)| schema).or(current) == Some(read_only)
        };
        if tables.iter().any(is_inside) {
            return Ok(Some(problem(&format!("READ ONLY for schema {read_only}"))));
        }
    }
    Ok(None)
}

fn problem(setting: &str) -> Finding {
    let text = "the database is read-only, so the outbox, inbox and sagas cannot write";
    let advice = format!("use the primary's address; if this is the primary, turn off {setting}");
    Status::Problem.of(CHECK, text).advise(advice)
}
