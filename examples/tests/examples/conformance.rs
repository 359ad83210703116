//! The conformance suite on the built-in stores, and on a wrapper that forwards too little.

mod planted_bugs;

use std::time::Duration;

use acemq::{
    Result, conformance,
    idempotency::{Claim, IdempotencyStore, Lease, MemoryIdempotencyStore, TypedClaim, TypedKey},
    outbox::MemoryOutboxStore,
};
use acemq_sql::{SqlIdempotency, SqlOutbox};
use sqlx::{AssertSqlSafe, MySqlPool, PgPool, SqlitePool};
use testkit::{MariaDbDatabase, MySqlDatabase, PostgresDatabase};

/// A function would need a page of sqlx's bounds.
macro_rules! check {
    ($pool:expr) => {{
        let pool = $pool;
        let inbox = SqlIdempotency::new(pool.clone());
        let outbox = SqlOutbox::new(pool.clone());
        inbox.create_table_if_absent().await?;
        outbox.create_table_if_absent().await?;
        sqlx::query("CREATE TABLE effects (id VARCHAR(64))").execute(&pool).await?;

        conformance::idempotency(|time| inbox.clone().lease(time).retention(time)).await?;
        conformance::transactional(&inbox, "effects", async |tx, sql| {
            Ok(sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut **tx).await?.rows_affected())
        })
        .await?;
        conformance::outbox(&outbox, async |record| {
            let mut tx = pool.begin().await?;
            outbox.add(&mut tx, record).await?;
            Ok(tx.commit().await?)
        })
        .await?;
        pool.close().await;
        Ok(())
    }};
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_stores_conform() -> anyhow::Result<()> {
    let database = PostgresDatabase::create().await;
    check!(PgPool::connect(database.url()).await?)
}

async fn check_mysql(url: &str) -> anyhow::Result<()> {
    check!(MySqlPool::connect(url).await?)
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn mariadb_stores_conform() -> anyhow::Result<()> {
    let database = MariaDbDatabase::create().await;
    check_mysql(database.url()).await
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn mysql_stores_conform() -> anyhow::Result<()> {
    let database = MySqlDatabase::create().await;
    check_mysql(database.url()).await
}

#[tokio::test]
async fn sqlite_stores_conform() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    check!(SqlitePool::connect(&format!("sqlite:{}/db?mode=rwc", folder.path().display())).await?)
}

#[tokio::test]
async fn memory_stores_conform() -> Result<()> {
    let inbox = MemoryIdempotencyStore::new();
    conformance::idempotency(|time| inbox.clone().lease(time).retention(time)).await?;
    let outbox = MemoryOutboxStore::new();
    conformance::outbox(&outbox, async |record| Ok(outbox.try_add(record)?)).await
}

/// Drops the message type of each key.
struct Wrapper(MemoryIdempotencyStore);

impl IdempotencyStore for Wrapper {
    async fn claim(&self, key: &TypedKey) -> TypedClaim<Claim> {
        self.0.claim(&TypedKey::untyped(key.key())).await
    }

    async fn is_confirmed(&self, key: &str) -> Result<bool> {
        self.0.is_confirmed(key).await
    }

    async fn confirm(&self, lease: &Lease) -> Result<()> {
        self.0.confirm(lease).await
    }

    async fn release(&self, lease: &Lease) -> Result<()> {
        self.0.release(lease).await
    }

    async fn renew(&self, lease: &Lease) -> Result<bool> {
        self.0.renew(lease).await
    }

    fn lease(&self) -> Option<Duration> {
        IdempotencyStore::lease(&self.0)
    }

    fn retention(&self) -> Option<Duration> {
        IdempotencyStore::retention(&self.0)
    }
}

#[tokio::test(start_paused = true)]
async fn wrapper_that_drops_types_fails() {
    let inbox = MemoryIdempotencyStore::new();
    let checked = conformance::idempotency(|time| Wrapper(inbox.clone().lease(time))).await;
    let error = checked.expect_err("it skips another event").to_string();
    assert!(error.contains("`claim`"), "{error}");
}
