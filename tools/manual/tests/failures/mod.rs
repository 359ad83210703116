//! The guide's reaction to a dead letter.

use acemq::testing::{Faults, MemoryBroker};
use sqlx::{SqlitePool, sqlite::SqlitePoolOptions};

manual::block!("guide_exactly_once", 2);

const HOUR: std::time::Duration = std::time::Duration::from_secs(3_600);

async fn shop(broker: &MemoryBroker) -> Result<(Client, SqlitePool, Consumer)> {
    let pool = SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await?;
    let table =
        "CREATE TABLE orders (id, status); INSERT INTO orders VALUES (1, 'open'), (2, 'open')";
    sqlx::raw_sql(table).execute(&pool).await?;
    let inbox = SqliteIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    let mq = acemq::connect(broker.url()).await?;
    let billing = start(&mq, inbox).await?;
    Ok((mq, pool, billing))
}

async fn statuses(broker: &MemoryBroker, pool: &SqlitePool) -> Result<Vec<String>> {
    broker.wait_until_idle(HOUR).await?;
    Ok(sqlx::query_scalar("SELECT status FROM orders ORDER BY id").fetch_all(pool).await?)
}

async fn place(mq: &Client, id: u32) -> Result<()> {
    mq.send_to_queue("billing", &id).message_type("order.placed").await?;
    Ok(())
}

#[tokio::test]
async fn blocked_order_is_marked_as_failed_through_crashes_and_duplicates() {
    let faults = Faults::none().crashes(0.5).duplicates(0.5).seeds(0..5);
    let test = async |broker: MemoryBroker| {
        let (mq, pool, _billing) = shop(&broker).await?;
        place(&mq, 1).await?;
        place(&mq, 2).await?;
        assert_eq!(statuses(&broker, &pool).await?, ["charged", "failed"]);
        Ok(mq.close().await?)
    };
    faults.run(test).await;
}

#[tokio::test]
async fn failed_order_is_charged_by_a_replay_only_after_it_is_reopened() -> Result<()> {
    let broker = MemoryBroker::new();
    let (mq, pool, billing) = shop(&broker).await?;
    billing.pause().await?;
    let order = mq.send_to_queue("billing", &1).message_type("order.placed");
    order.expiration(std::time::Duration::from_millis(1)).await?;
    crate::holds(&mq, "billing.dlq", 1).await;
    billing.resume().await?;
    ensure!(statuses(&broker, &pool).await? == ["failed", "open"]);

    for expected in ["failed", "charged"] {
        ensure!(mq.replay("billing").await?.into_result()?.moved == 1);
        ensure!(statuses(&broker, &pool).await? == [expected, "open"]);
        sqlx::query("UPDATE orders SET status = 'open'").execute(&pool).await?;
    }
    Ok(mq.close().await?)
}
