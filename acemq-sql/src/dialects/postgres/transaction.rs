//! Transactional claims on PostgreSQL.

pub(crate) mod limits;
pub(crate) mod sharing;

use std::{sync::Arc, time::Duration};

use sqlx::{Postgres, error::DatabaseError, postgres::PgDatabaseError};

use super::PostgresDialect;
use crate::{
    connection::bridge::Refusal,
    database::transaction::{Fault, TransactionDialect},
    sql::{
        checkpoints::CheckpointsSql,
        idempotency::{BatchClaimSql, ClaimSql, NewRows},
        statement::{Statement, Value},
    },
};

impl TransactionDialect<Postgres> for PostgresDialect {
    const SELECTS_COUNT: bool = true;
    const AFTER_FAILURE: Option<&'static str> =
        Some("SELECT (current_setting('transaction_read_only') = 'on')::int::bigint");

    fn claim_row(
        sql: &ClaimSql,
        key: &str,
        _: String,
        retention: i64,
        wait: Duration,
    ) -> Statement {
        Statement::new(&sql.insert).text(key).integer(milliseconds(wait)).integer(retention)
    }

    fn claim_rows(sql: &BatchClaimSql, rows: NewRows<'_>, wait: Duration) -> Statement {
        let values = vec![
            Value::List(rows.keys),
            Value::Integer(milliseconds(wait)),
            Value::Integer(rows.span),
            Value::Text(rows.token.to_owned()),
            Value::Text(rows.state.to_owned()),
        ];
        rows.tags.statement(&sql.insert, values)
    }

    fn lock_row(sql: &ClaimSql, key: &str, wait: Duration) -> Statement {
        Statement::new(&sql.select).text(key).integer(milliseconds(wait))
    }

    fn advance_row(
        sql: &Arc<str>,
        (stream, reader): (&str, &str),
        (first, last): (i64, i64),
        wait: Duration,
    ) -> Statement {
        let statement = Statement::new(sql).text(stream).integer(milliseconds(wait));
        statement.text(reader).integer(last).integer(first)
    }

    fn create_row(
        sql: &CheckpointsSql,
        (stream, reader): (&str, &str),
        wait: Duration,
    ) -> Statement {
        Statement::new(&sql.create).text(stream).integer(milliseconds(wait)).text(reader)
    }

    fn refusal(error: &dyn DatabaseError) -> Fault {
        let is_postgres = error.try_downcast_ref::<PgDatabaseError>().is_some()
            || error.try_downcast_ref::<Refusal>().is_some();
        error.code().filter(|_| is_postgres).map_or(Fault::Other, |code| fault_of(&code))
    }
}

/// The effect of an error with this SQLSTATE.
pub(crate) fn fault_of(code: &str) -> Fault {
    // https://www.postgresql.org/docs/current/errcodes-appendix.html
    match code {
        "40000" | "40001" | "40P01" => Fault::Conflict,
        "55P03" => Fault::LockTimeout,
        // The server ended the session, or the statement's outcome is unknown.
        "40003" | "57P01" | "57P02" | "57P04" | "57P05" | "25P03" | "25P04" => Fault::Lost,
        // Out of memory; snapshot too old.
        "53200" | "72000" => Fault::Lost,
        // Out of resources, disk space or connections; starting up; a system or I/O error.
        "53000" | "53100" | "53300" | "57P03" | "58000" | "58030" => Fault::Unavailable,
        "25006" => Fault::ReadOnly,
        code if code.starts_with("08") => Fault::Lost,
        _ => Fault::Other,
    }
}

/// At least 1, because a `lock_timeout` of 0 disables it.
fn milliseconds(wait: Duration) -> i64 {
    i64::try_from(wait.as_millis()).unwrap_or(i64::MAX).clamp(1, i32::MAX.into())
}

/// Limits a statement's lock waits to `$2` milliseconds, and then restores the session's setting
/// for the handler. The statement must read from `lock_wait`.
pub(super) fn with_lock_timeout(statement: &str, result: &str, condition: &str) -> String {
    // Each CTE reads the previous one, which fixes their order. The aggregate in `result` consumes
    // all of `done` before the setting is restored.
    format!(
        "WITH original AS MATERIALIZED (SELECT current_setting('lock_timeout') AS setting), \
         lock_wait AS MATERIALIZED \
         (SELECT set_config('lock_timeout', $2::bigint::text, true) FROM original), \
         done AS ({statement}) \
         SELECT {result}, set_config('lock_timeout', (SELECT setting FROM original), true) \
         FROM done {condition}"
    )
}
