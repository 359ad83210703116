//! Transactional claims on SQLite.

mod limits;

use std::{sync::Arc, time::Duration};

use sqlx::{Sqlite, error::DatabaseError, sqlite::SqliteError};

use super::SqliteDialect;
use crate::{
    database::transaction::{Fault, TransactionDialect},
    sql::{
        checkpoints::CheckpointsSql,
        idempotency::{BatchClaimSql, ClaimSql, NewRows},
        statement::{Statement, Value},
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
        let values = vec![
            Value::List(rows.keys),
            Value::Integer(rows.span),
            Value::Text(rows.token.to_owned()),
            Value::Text(rows.state.to_owned()),
        ];
        rows.tags.statement(&sql.insert, values)
    }

    fn lock_row(sql: &ClaimSql, key: &str, _: Duration) -> Statement {
        Statement::new(&sql.select).text(key)
    }

    fn advance_row(
        sql: &Arc<str>,
        (stream, reader): (&str, &str),
        (first, last): (i64, i64),
        _: Duration,
    ) -> Statement {
        Statement::new(sql).text(stream).text(reader).integer(last).integer(first)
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
