//! MySQL and MariaDB.

use sqlx::{AssertSqlSafe, MySql, MySqlConnection, Pool, Row, mysql::MySqlPoolOptions};

use super::{ACQUIRE_TIMEOUT, Database, Value};

impl Database for MySql {
    const CONCURRENCY: usize = 16;
    const TABLE: &str =
        " CHARSET=utf8mb4 /*M! COLLATE=utf8mb4_nopad_bin */ /*!80000 COLLATE=utf8mb4_0900_bin */";
    const ADD: &str = " ON DUPLICATE KEY UPDATE charged = charged + VALUES(charged)";
    const INTEGER: &str = "SIGNED";

    async fn run(
        connection: &mut MySqlConnection,
        sql: String,
        values: &[Value<'_>],
    ) -> sqlx::Result<()> {
        query!(question_marks(&sql), values).execute(connection).await.map(drop)
    }

    async fn insert(
        connection: &mut MySqlConnection,
        sql: &str,
        values: &[Value<'_>],
    ) -> sqlx::Result<bool> {
        // On MariaDB, a unique violation does not abort the transaction.
        match query!(question_marks(sql), values).execute(connection).await {
            Ok(_) => Ok(true),
            Err(sqlx::Error::Database(error)) if error.is_unique_violation() => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn numbers<const N: usize>(
        connection: &mut MySqlConnection,
        sql: String,
    ) -> sqlx::Result<[i64; N]> {
        let row = query!(sql, []).fetch_one(connection).await?;
        Ok(std::array::from_fn(|column| row.get(column)))
    }
}

/// SQL with `?` for `$1`, `$2`, …
fn question_marks(sql: &str) -> String {
    let mut marked = String::with_capacity(sql.len());
    for part in sql.split_inclusive('$') {
        let part = part.trim_start_matches(|c: char| c.is_ascii_digit());
        marked.push_str(&part.replace('$', "?"));
    }
    marked
}

pub async fn open(url: &str) -> sqlx::Result<Pool<MySql>> {
    // The default isolation level takes gap locks, so charges for different customers would
    // conflict.
    let level = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";
    MySqlPoolOptions::new()
        .max_connections(40)
        .acquire_timeout(ACQUIRE_TIMEOUT)
        .after_connect(move |connection, _| {
            Box::pin(async move { sqlx::raw_sql(level).execute(connection).await.map(drop) })
        })
        .connect(url)
        .await
}
