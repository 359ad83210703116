//! Work waits for a missing table or grant. If transactions set their role, a missing grant fails it.

mod bursts;
mod calls;
mod tenants;
mod waiting;

use acemq_sql::SqlDatabase;
use sqlx::{AssertSqlSafe, Executor, Pool};

/// The owner of a database may set this role, which has no privilege on its tables.
const ROLE_WITHOUT_GRANT: &str = "SET LOCAL ROLE pg_database_owner";

async fn execute<DB: SqlDatabase>(pool: &Pool<DB>, sql: &str)
where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
{
    pool.execute(AssertSqlSafe(sql)).await.unwrap();
}
