//! A private PostgreSQL with acemq's tables, and its count of page reads.

use std::time::Duration;

use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresSagaStore};
use sqlx::{AssertSqlSafe, Connection as _, PgConnection, PgPool};
use testkit::{OwnPostgres, eventually};

use crate::Result;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(1_800);

/// The sessions that can still add to the count. That of a held snapshot reads no table.
pub(crate) const READERS: &str = "pg_stat_activity WHERE pid <> pg_backend_pid() \
    AND backend_type IN ('client backend', 'parallel worker') AND application_name <> 'snapshot'";

pub(crate) struct Server(OwnPostgres);

impl Server {
    pub(crate) async fn start() -> Result<Self> {
        let mut server = Self(OwnPostgres::start().await);
        // The benchmark runs a minute of a service's sagas within seconds.
        server.run("ALTER SYSTEM SET autovacuum_naptime = 1").await?;
        server.0.restart().await;
        let pool = server.pool().await?;
        PostgresIdempotency::new(pool.clone()).create_table_if_absent().await?;
        PostgresOutbox::new(pool.clone()).create_table_if_absent().await?;
        PostgresSagaStore::new(pool.clone()).create_table_if_absent().await?;
        pool.close().await;
        Ok(server)
    }

    pub(crate) fn url(&self) -> String {
        self.0.url()
    }

    pub(crate) async fn pool(&self) -> Result<PgPool> {
        Ok(PgPool::connect(&self.url()).await?)
    }

    pub(crate) async fn run(&self, sql: &str) -> Result {
        let mut connection = PgConnection::connect(&self.url()).await?;
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut connection).await?;
        Ok(connection.close().await?)
    }

    /// Opens a snapshot as `pg_dump` does. It lasts as long as the connection.
    pub(crate) async fn hold_snapshot(&self) -> Result<PgConnection> {
        let url = format!("{}?application_name=snapshot", self.url());
        let mut connection = PgConnection::connect(&url).await?;
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
        sqlx::raw_sql(begin).execute(&mut connection).await?;
        Ok(connection)
    }

    /// Waits until a query returns true.
    pub(crate) async fn until(&self, query: &str) -> Result {
        let mut connection = PgConnection::connect(&self.url()).await?;
        let mut answer = Ok(false);
        eventually(query, TIMEOUT, async || {
            answer = sqlx::query_scalar(AssertSqlSafe(query)).fetch_one(&mut connection).await;
            !matches!(answer, Ok(false))
        })
        .await;
        answer?;
        Ok(connection.close().await?)
    }

    /// The pages that are read during `work`, which must close its connections.
    pub(crate) async fn pages_of(&self, work: impl Future<Output = Result>) -> Result<f64> {
        let before = self.pages().await?;
        work.await?;
        Ok(self.pages().await? - before)
    }

    async fn pages(&self) -> Result<f64> {
        const PAGES: &str = "SELECT sum(heap_blks_read + heap_blks_hit + idx_blks_read \
                             + idx_blks_hit)::float8 FROM pg_statio_user_tables";
        // A session reports its counts when it ends, at the latest.
        self.until(&format!("SELECT count(*) = 0 FROM {READERS}")).await?;
        let mut connection = PgConnection::connect(&self.url()).await?;
        let pages = sqlx::query_scalar(PAGES).fetch_one(&mut connection).await?;
        connection.close().await?;
        Ok(pages)
    }
}
