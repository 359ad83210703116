//! Transactional claims on MySQL and MariaDB.

mod limits;

use std::{sync::Arc, time::Duration};

use sqlx::{MySql, error::DatabaseError, mysql::MySqlDatabaseError};

use super::{
    MySqlDialect, lacks_savepoint,
    syntax::{NOW, READ_COMMITTED, cast},
};
use crate::{
    database::transaction::{Fault, TransactionDialect},
    sql::{
        checkpoints::CheckpointsSql,
        idempotency::{BatchClaimSql, ClaimSql, ConfirmedColumns, KeyColumns, NewRows},
        layout::Layout,
        statement::{PartialSql, Statement},
        table::Table,
    },
};

impl TransactionDialect<MySql> for MySqlDialect {
    // See `with_lock_timeout`.
    const AFTER_FAILURE: Option<&'static str> = Some(
        "SET innodb_lock_wait_timeout = \
         CAST(COALESCE(@acemq_lock_wait, @@innodb_lock_wait_timeout) AS UNSIGNED), \
         @acemq_lock_wait = NULL; \
         SELECT CONCAT(@@read_only) NOT IN ('0', 'OFF') OR @@innodb_read_only",
    );

    fn claim_row(
        sql: &ClaimSql,
        key: &str,
        token: String,
        retention: i64,
        wait: Duration,
    ) -> Statement {
        let statement = Statement::new(&sql.insert).text(key).text(token);
        statement.integer(retention).integer(seconds(wait))
    }

    fn claim_rows(sql: &BatchClaimSql, rows: NewRows<'_>, wait: Duration) -> Statement {
        let row = |key| format!("(${key}, $5, $4, {NOW}, {NOW} + INTERVAL $3 MICROSECOND)");
        let values: Vec<String> = (6..).take(rows.keys.len()).map(row).collect();
        let sql = sql.insert.with(&values.join(", ")).into();
        let statement = Statement::new(&sql).list(rows.keys.clone()).integer(seconds(wait));
        let statement = statement.integer(rows.span).text(rows.token).text(rows.state);
        rows.keys.into_iter().fold(statement, Statement::text)
    }

    fn lock_row(sql: &ClaimSql, key: &str, wait: Duration) -> Statement {
        Statement::new(&sql.select).text(key).integer(seconds(wait))
    }

    fn advance_row(
        sql: &Arc<str>,
        (stream, reader): (&str, &str),
        (first, last): (i64, i64),
        wait: Duration,
    ) -> Statement {
        let statement = Statement::new(sql).text(stream).text(reader);
        statement.integer(last).integer(seconds(wait)).integer(first)
    }

    fn create_row(
        sql: &CheckpointsSql,
        (stream, reader): (&str, &str),
        wait: Duration,
    ) -> Statement {
        // An offset of -1 means that no message has been handled.
        let statement = Statement::new(&sql.create).text(stream).text(reader).integer(-1);
        statement.integer(seconds(wait))
    }

    fn refusal(error: &dyn DatabaseError) -> Fault {
        match error.try_downcast_ref::<MySqlDatabaseError>().map(MySqlDatabaseError::number) {
            // A deadlock; a row that changed after the transaction's snapshot; a conflict in
            // group replication; a table that was altered meanwhile.
            Some(1213 | 3058 | 1020 | 3101 | 1412) => Fault::Conflict,
            // MariaDB reports `NOWAIT` as the first, and MySQL as the second.
            Some(1205 | 3572) => Fault::LockTimeout,
            // A Galera node without a quorum; a temporary engine error; offline mode.
            Some(1047 | 1297 | 3032) => Fault::Unavailable,
            // One statement has filled its own temporary table, as it may on every run.
            Some(1114)
                if ["#sql", "(temporary)"]
                    .iter()
                    .any(|marker| error.message().contains(marker)) =>
            {
                Fault::Lost
            }
            // The disk, a table or the undo log is full.
            Some(1021 | 1114 | 3019) => Fault::Unavailable,
            // Too many connections, threads, queries or transactions.
            Some(1040 | 1203 | 1135 | 1226 | 1637) => Fault::Unavailable,
            // The server is shutting down, or the query or session was killed.
            Some(1053 | 1317 | 1927 | 3169 | 3782 | 4031) => Fault::Lost,
            // Network errors. Class 08 also has 1153, for a packet that is too large.
            Some(1152 | 1154..=1161 | 1184) => Fault::Lost,
            // The engine or replication failed a statement, commit or rollback.
            Some(1030 | 1180 | 1181 | 3100) => Fault::Lost,
            // Out of memory; a prepared statement was evicted.
            Some(1037 | 1041 | 3015 | 3950 | 3985 | 1615) => Fault::Lost,
            // ER_OPTION_PREVENTS_STATEMENT also stands for other options.
            Some(1290) if error.message().contains("read-only") => Fault::ReadOnly,
            Some(1036 | 1792 | 1836 | 1874 | 3989) => Fault::ReadOnly,
            // The transaction ended inside a savepoint, usually in a deadlock that the code ignored.
            // An implicit commit looks the same, so it is no conflict, which is rerun without limit.
            _ if lacks_savepoint(error, "_sqlx_savepoint_") => Fault::Lost,
            _ => Fault::Other,
        }
    }
}

/// A statement that waits at most `seconds` for locks. The handler's statements do not inherit that.
pub(super) fn with_lock_timeout(is_mariadb: bool, seconds: &str, statement: &str) -> String {
    if is_mariadb {
        return format!("SET STATEMENT innodb_lock_wait_timeout = {seconds} FOR {statement}");
    }
    // MySQL sets it per session only. If the statement fails, `AFTER_FAILURE` restores it.
    format!(
        "SET @acemq_lock_wait = @@innodb_lock_wait_timeout, innodb_lock_wait_timeout = {seconds}; \
         {statement}; SET innodb_lock_wait_timeout = @acemq_lock_wait, @acemq_lock_wait = NULL"
    )
}

pub(super) fn claim_sql(table: &Table, layout: &Layout) -> ClaimSql {
    let t = table.quoted('`');
    let after = |span: &str| format!("{NOW} + INTERVAL {span} MICROSECOND");
    let insert = format!(
        "INSERT INTO {t} (message_id, state, claimed_by, recorded_at, expires_at) \
         VALUES ($1, 'CONFIRMED', $2, {NOW}, {}) ON DUPLICATE KEY UPDATE message_id = message_id",
        after("$3")
    );
    let key = KeyColumns {
        state: &cast("state"),
        is_expired: &format!("expires_at <= {NOW}"),
        tag: &cast("claimed_by"),
    };
    let select = format!("SELECT {key} FROM {t} WHERE message_id = $1 FOR UPDATE");
    let insert = with_lock_timeout(layout.is_mariadb, "$4", &insert);
    // Only the token identifies a new row, because sqlx counts matched rows. The commit replaces it
    // with the tag.
    let result = "claimed_by <=> $2, DATABASE()";
    ClaimSql {
        // The first statement writes and the later reads lock, so the transaction takes no snapshot
        // that could hide recent commits from the handler.
        insert: match layout.is_mariadb {
            true => format!("{insert} RETURNING {result}"),
            false => format!("{insert}; SELECT {result} FROM {t} WHERE message_id = $1 FOR UPDATE"),
        }
        .into(),
        select: with_lock_timeout(layout.is_mariadb, "$2", &select).into(),
        confirm: format!(
            "UPDATE {t} SET state = 'CONFIRMED', claimed_by = NULLIF($3, ''), recorded_at = {NOW}, \
             expires_at = {} WHERE message_id = $1",
            after("$2")
        )
        .into(),
        batch: batch_claim_sql(table, layout, true),
    }
}

/// The token identifies the new rows. In a transaction the reads lock, as in [`claim_sql`].
pub(super) fn batch_claim_sql(
    table: &Table,
    layout: &Layout,
    in_transaction: bool,
) -> BatchClaimSql {
    let t = table.quoted('`');
    let by_key = format!("{t} FORCE INDEX (PRIMARY)");
    let columns = ConfirmedColumns { key: &cast("message_id"), tag: &cast("claimed_by") };
    let listed = format!("FROM {by_key} WHERE message_id IN ($1)");
    let owned = format!("SELECT {}, DATABASE() {listed} AND claimed_by = $4", cast("message_id"));
    let confirmed =
        format!("SELECT {columns} {listed} AND state = 'CONFIRMED' AND expires_at > {NOW}");
    let (isolation, lock) = if in_transaction { ("", " FOR UPDATE") } else { (READ_COMMITTED, "") };
    let is_mariadb = layout.is_mariadb;
    BatchClaimSql {
        insert: PartialSql::new("<rows>", move |rows| {
            let insert = format!(
                "INSERT INTO {t} (message_id, state, claimed_by, recorded_at, expires_at) \
                 VALUES {rows} ON DUPLICATE KEY UPDATE message_id = message_id"
            );
            format!("{isolation}{}; {owned}{lock}", with_lock_timeout(is_mariadb, "$2", &insert))
        }),
        confirmed: format!("{confirmed}{lock}").into(),
    }
}

/// Whole seconds, rounded up, from 1 to the largest `innodb_lock_wait_timeout`.
fn seconds(wait: Duration) -> i64 {
    let seconds = wait.as_nanos().div_ceil(1_000_000_000);
    i64::try_from(seconds).unwrap_or(i64::MAX).clamp(1, 100_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_wait_rounds_up_within_server_range() {
        assert_eq!(seconds(Duration::ZERO), 1);
        assert_eq!(seconds(Duration::from_secs(2)), 2);
        assert_eq!(seconds(Duration::from_millis(2_001)), 3);
        assert_eq!(seconds(Duration::MAX), 100_000_000);
    }
}
