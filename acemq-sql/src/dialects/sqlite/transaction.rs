//! Transactional claims on SQLite.

mod limits;

use std::time::Duration;

use sqlx::{Sqlite, error::DatabaseError, sqlite::SqliteError};

use super::{
    SqliteDialect,
    syntax::{NOW, later},
};
use crate::{
    database::transaction::{Fault, TransactionDialect},
    sql::{
        checkpoints::CheckpointsSql,
        idempotency::{BatchClaimSql, ClaimSql, ConfirmedColumns, KeyColumns, NewRows, tags::TAG},
        statement::Statement,
        table::Table,
    },
};

// Primary result codes, which are the low byte of an extended code.
const BUSY: i32 = 5;
const LOCKED: i32 = 6;
const NOMEM: i32 = 7;
const IOERR: i32 = 10;
const FULL: i32 = 13;
const PROTOCOL: i32 = 15;
const SCHEMA: i32 = 17;

impl TransactionDialect<Sqlite> for SqliteDialect {
    const IS_SINGLE_WRITER: bool = true;

    // The transaction holds the write lock, so no statement has to wait.
    fn claim_row(sql: &ClaimSql, key: &str, _: String, retention: i64, _: Duration) -> Statement {
        Statement::new(&sql.insert).text(key).integer(retention)
    }

    fn claim_rows(sql: &BatchClaimSql, rows: NewRows<'_>, _: Duration) -> Statement {
        let statement = Statement::new(&sql.insert).list(rows.keys);
        statement.integer(rows.span).text(rows.token).text(rows.state)
    }

    fn lock_row(sql: &ClaimSql, key: &str, _: Duration) -> Statement {
        Statement::new(&sql.select).text(key)
    }

    fn advance_row(
        sql: &CheckpointsSql,
        (stream, reader): (&str, &str),
        offset: i64,
        _: Duration,
    ) -> Statement {
        Statement::new(&sql.advance).text(stream).text(reader).integer(offset)
    }

    fn create_row(sql: &CheckpointsSql, (stream, reader): (&str, &str), _: Duration) -> Statement {
        Statement::new(&sql.create).text(stream).text(reader)
    }

    fn refusal(error: &dyn DatabaseError) -> Fault {
        if error.try_downcast_ref::<SqliteError>().is_none() {
            return Fault::Other;
        }
        match error.code().and_then(|code| code.parse::<i32>().ok()).map(|code| code & 0xff) {
            Some(BUSY | LOCKED | PROTOCOL | SCHEMA) => Fault::Conflict,
            Some(IOERR | FULL) => Fault::Unavailable,
            Some(NOMEM) => Fault::Lost,
            _ => Fault::Other,
        }
    }
}

pub(super) fn claim_sql(table: &Table) -> ClaimSql {
    let t = table.quoted('"');
    let expiry = later("$2");
    let key = KeyColumns {
        state: "CAST(state AS TEXT)",
        is_expired: &format!("expires_at <= {NOW}"),
        tag: "CAST(claimed_by AS TEXT)",
    };
    ClaimSql {
        insert: format!(
            "INSERT INTO {t} (message_id, state, claimed_by, recorded_at, expires_at) \
             VALUES ($1, 'CONFIRMED', NULLIF($3, ''), {NOW}, {expiry}) \
             ON CONFLICT (message_id) DO NOTHING RETURNING 1"
        )
        .into(),
        select: format!("SELECT {key} FROM {t} WHERE message_id = $1").into(),
        confirm: format!(
            "UPDATE {t} SET state = 'CONFIRMED', claimed_by = NULLIF($3, ''), recorded_at = {NOW}, \
             expires_at = {expiry} WHERE message_id = $1"
        )
        .into(),
        batch: batch_claim_sql(table),
    }
}

pub(super) fn batch_claim_sql(table: &Table) -> BatchClaimSql {
    let (t, expiry) = (table.quoted('"'), later("$2"));
    BatchClaimSql {
        // Without a `WHERE`, SQLite would parse `ON CONFLICT` as the start of a join condition.
        insert: format!(
            "INSERT INTO {t} (message_id, state, claimed_by, recorded_at, expires_at) \
             SELECT message_id, $4, CASE WHEN $4 = 'CLAIMED' THEN $3 ELSE {TAG} END, {NOW}, {expiry} \
             FROM (SELECT value AS message_id FROM json_each($1)) WHERE true \
             ON CONFLICT (message_id) DO NOTHING RETURNING message_id"
        )
        .into(),
        confirmed: format!(
            "SELECT {} FROM {t} WHERE message_id IN (SELECT value FROM json_each($1)) \
             AND CAST(state AS TEXT) = 'CONFIRMED' AND expires_at > {NOW}", ConfirmedColumns { key: "message_id", tag: "CAST(claimed_by AS TEXT)" }
        )
        .into(),
    }
}

#[cfg(test)]
mod tests {
    use sqlx::{Connection as _, SqliteConnection};

    use super::*;

    #[tokio::test]
    async fn full_database_is_unavailable() {
        let mut connection = SqliteConnection::connect("sqlite::memory:").await.unwrap();
        let fill = "CREATE TABLE t (b); PRAGMA max_page_count = 2; \
                    INSERT INTO t VALUES (zeroblob(100000))";
        let error = sqlx::raw_sql(fill).execute(&mut connection).await.unwrap_err();
        assert_eq!(Fault::of::<Sqlite>(&error), Fault::Unavailable, "{error}");
    }
}
