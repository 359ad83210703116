//! PostgreSQL.

use sqlx::{AssertSqlSafe, PgConnection, Pool, Postgres, Row, postgres::PgPoolOptions};

use super::{ACQUIRE_TIMEOUT, Database, Value};

impl Database for Postgres {
    const CONCURRENCY: usize = 16;

    async fn run(
        connection: &mut PgConnection,
        sql: String,
        values: &[Value<'_>],
    ) -> sqlx::Result<()> {
        query!(sql, values).execute(connection).await.map(drop)
    }

    async fn insert(
        connection: &mut PgConnection,
        sql: &str,
        values: &[Value<'_>],
    ) -> sqlx::Result<bool> {
        let sql = format!("{sql} ON CONFLICT DO NOTHING");
        Ok(query!(sql, values).execute(connection).await?.rows_affected() > 0)
    }

    async fn numbers<const N: usize>(
        connection: &mut PgConnection,
        sql: String,
    ) -> sqlx::Result<[i64; N]> {
        let row = query!(sql, []).fetch_one(connection).await?;
        Ok(std::array::from_fn(|column| row.get(column)))
    }
}

pub async fn open(url: &str) -> sqlx::Result<Pool<Postgres>> {
    PgPoolOptions::new().max_connections(40).acquire_timeout(ACQUIRE_TIMEOUT).connect(url).await
}
