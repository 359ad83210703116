//! Checks for an old snapshot, which keeps dead rows that every claim then has to pass.

use std::time::Duration;

use sqlx::{AssertSqlSafe, MySqlPool, PgPool, Row as _, mysql::MySqlDatabaseError};

use super::finding::{Finding, Status};
use crate::{database::Database, output::elapsed};

/// Well above the default timeouts of handlers and steps.
const OLD_SECONDS: u64 = 300;
/// About 1,500 sagas. With fewer writes since, a snapshot of any age does little harm.
const OLD_TRANSACTIONS: u64 = 10_000;

/// Whatever holds back vacuum in this database: its own snapshots, and writes in any database. Only
/// `pg_read_all_stats` shows `since` for another user's session. A standby has none.
const POSTGRES_HOLDERS: &str = "\
    SELECT concat('session ', pid, ' (', concat_ws(', ', usename, nullif(application_name, '')), ')') \
      AS holder, xact_start AS since, backend_xid IS NOT NULL AS has_written, \
      greatest(age(backend_xid), \
        CASE WHEN datname IS NULL OR datname = current_database() THEN age(backend_xmin) END) AS age, \
      format('SELECT pg_terminate_backend(%s)', pid) AS cure \
    FROM pg_stat_activity WHERE pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum) \
    UNION ALL SELECT format('prepared transaction %L', gid), prepared, true, age(transaction), \
      'its transaction manager' FROM pg_prepared_xacts \
    UNION ALL SELECT 'replication slot ' || slot_name, NULL, false, age(xmin), NULL \
    FROM pg_replication_slots";

/// Below `REPEATABLE READ`, only a transaction that has written holds back the purge. `trx_started`
/// is in the server's time zone.
const MYSQL_OLDEST: &str = "\
    SELECT CAST(trx_mysql_thread_id AS SIGNED), CAST(user AS BINARY), \
      TIMESTAMPDIFF(SECOND, trx_started, CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', 'SYSTEM')) \
    FROM information_schema.innodb_trx JOIN information_schema.processlist ON id = trx_mysql_thread_id \
    WHERE trx_isolation_level NOT LIKE 'READ%' OR trx_rows_modified > 0 ORDER BY trx_started LIMIT 1";

/// ER_SPECIFIC_ACCESS_DENIED_ERROR
const LACKS_PRIVILEGE: u16 = 1227;

/// Reports the oldest one.
pub(super) async fn check(database: &Database) -> Option<Finding> {
    let found = match database {
        Database::MySql(pool) => on_mysql(pool).await,
        Database::Postgres(pool) => on_postgres(pool).await,
        Database::Sqlite(_) => return None,
    };
    found.unwrap_or_else(|error| {
        let refusal = error.as_database_error().and_then(|error| error.try_downcast_ref());
        let why = match refusal.map(MySqlDatabaseError::number) {
            Some(LACKS_PRIVILEGE) => "the user lacks PROCESS".to_owned(),
            _ => error.to_string(),
        };
        Some(Status::Unknown.of("snapshot", format!("cannot list the open transactions: {why}")))
    })
}

async fn on_postgres(pool: &PgPool) -> sqlx::Result<Option<Finding>> {
    // Every snapshot that is taken during an old write has that write's age.
    let oldest = format!(
        "SELECT holder, age, extract(epoch FROM now() - since)::bigint, cure \
         FROM ({POSTGRES_HOLDERS}) AS holders WHERE age >= {OLD_TRANSACTIONS} \
         AND (since IS NULL OR since <= now() - INTERVAL '{OLD_SECONDS} s') \
         ORDER BY age DESC, since, has_written DESC LIMIT 1"
    );
    // Unprepared, for a pooler.
    let Some(row) = sqlx::raw_sql(AssertSqlSafe(oldest)).fetch_all(pool).await?.pop() else {
        return Ok(None);
    };
    let holder: &str = row.try_get(0)?;
    let age: i32 = row.try_get(1)?;
    if let Some(seconds) = row.try_get::<Option<i64>, _>(2)? {
        return Ok(Some(warning(holder, seconds.unsigned_abs(), row.try_get(3)?)));
    }
    let text = format!("{holder} has held a snapshot for {age} transactions, and an unknown time");
    let advice = "grant pg_read_all_stats to see how old a session's snapshot is; for a standby, \
                  look for a long query there";
    Ok(Some(Status::Unknown.of("snapshot", text).advise(advice)))
}

async fn on_mysql(pool: &MySqlPool) -> sqlx::Result<Option<Finding>> {
    let Some(row) = sqlx::raw_sql(MYSQL_OLDEST).fetch_all(pool).await?.pop() else {
        return Ok(None);
    };
    let id: i64 = row.try_get(0)?;
    let holder = format!("session {id} ({})", String::from_utf8_lossy(row.try_get(1)?));
    let seconds = u64::try_from(row.try_get::<i64, _>(2)?).unwrap_or_default();
    Ok((seconds >= OLD_SECONDS).then(|| warning(&holder, seconds, &format!("KILL {id}"))))
}

fn warning(holder: &str, seconds: u64, cure: &str) -> Finding {
    let age = elapsed(Duration::from_secs(seconds));
    let text =
        format!("{holder} has held a snapshot for {age}, so dead rows slow sagas and relays");
    let advice = format!("wait for it to finish, or if work is late, end it with {cure}");
    Status::Warning.of("snapshot", text).advise(advice)
}
