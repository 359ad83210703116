//! Work waits for a table that refuses everybody, and pays for a refusal of its own transaction.

mod calls;
mod tenants;

use acemq_sql::SqlDatabase;
use sqlx::{AssertSqlSafe, Executor, Pool};

async fn execute<DB: SqlDatabase>(pool: &Pool<DB>, sql: &str)
where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
{
    pool.execute(AssertSqlSafe(sql)).await.unwrap();
}
