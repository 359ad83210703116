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

/// A row if the server is read-only. The variable is a number or a word.
const MYSQL: &str =
    "SELECT 1 FROM DUAL WHERE CONCAT(@@read_only) NOT IN ('0', 'OFF') OR @@innodb_read_only";

pub(super) async fn check(database: &Database) -> Option<Finding> {
    let found = match database {
        Database::MySql(pool) => on_mysql(pool).await,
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

async fn on_mysql(pool: &MySqlPool) -> sqlx::Result<Option<Finding>> {
    let rows = sqlx::raw_sql(MYSQL).fetch_all(pool).await?;
    Ok((!rows.is_empty()).then(|| problem("read_only")))
}

fn problem(setting: &str) -> Finding {
    let text = "the database is read-only, so the outbox, inbox and sagas cannot write";
    let advice = format!("use the primary's address; if this is the primary, turn off {setting}");
    Status::Problem.of(CHECK, text).advise(advice)
}
