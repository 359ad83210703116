//! Rotates the database password under an ordered relay, which also connects outside its pool.

use acemq::{OutboxRelay, Queue, health::HealthStatus, testing::MemoryBroker};
use acemq_sql::PostgresOutbox;
use testkit::{OwnPostgres, eventually};

use crate::DEADLINE;

manual::recipe!("rotation");

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn relay_follows_rotated_password_without_restart() -> anyhow::Result<()> {
    let mut server = OwnPostgres::start().await;
    let url = server.add_user("shop", "old").await;
    let folder = tempfile::tempdir()?;
    let secret = folder.path().join("url");
    std::fs::write(&secret, &url)?;
    let pool = PgPool::connect_with(connect_options(&url)?).await?;
    tokio::spawn(follow_secret(pool.clone(), url.clone(), secret.clone()));
    let outbox = PostgresOutbox::new(pool.clone());
    outbox.create_table_if_absent().await?;
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    mq.declare_queue(&Queue::new("orders")).await?;
    let relay = OutboxRelay::builder(&mq, outbox).start();

    let admin = PgPool::connect(&server.url()).await?;
    let place_order = async || {
        let record = mq.publisher::<u32>("", "orders").record(&1).await?;
        let mut tx = admin.begin().await?;
        PostgresOutbox::new(admin.clone()).add(&mut tx, &record).await?;
        anyhow::Ok(tx.commit().await?)
    };
    place_order().await?;
    eventually("the first order is published", DEADLINE, async || relay.published() == 1).await;

    sqlx::raw_sql("ALTER USER shop PASSWORD 'new'").execute(&admin).await?;
    let end_sessions =
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'";
    eventually("the relay is locked out", DEADLINE, async || {
        sqlx::raw_sql(end_sessions).execute(&admin).await.is_ok()
            && mq.health().await.status == HealthStatus::Degraded
    })
    .await;
    place_order().await?;

    std::fs::write(&secret, format!("{}\n", url.replace(":old@", ":new@")))?;
    eventually("the relay has recovered", DEADLINE, async || {
        relay.published() >= 2 && mq.health().await.status == HealthStatus::Up
    })
    .await;
    let name: String = sqlx::query_scalar("SHOW application_name").fetch_one(&pool).await?;
    anyhow::ensure!(name == "shop", "the options from the code are lost: {name}");
    Ok(mq.close().await?)
}
