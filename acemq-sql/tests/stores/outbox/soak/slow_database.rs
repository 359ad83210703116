//! A relay whose database sends a batch too slowly for its lease.

use std::time::{Duration, Instant};

use acemq::{Envelope, HealthStatus, OutboxRecord, OutboxRelay, Queue, testing::MemoryBroker};
use acemq_sql::PostgresOutbox;
use sqlx::PgPool;
use testkit::{OwnPostgres, Proxy, eventually};
use tokio::time::sleep;

const LEASE: Duration = Duration::from_secs(60);

// promise: HE-5
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak; needs PostgreSQL"]
async fn claims_outlasting_lease_degrade_relay_and_smaller_batch_publishes() {
    // A session that waits to send would hold up `DROP DATABASE` on a shared server.
    let server = OwnPostgres::start().await;
    let url = server.url();
    let pool = PgPool::connect(&url).await.unwrap();
    let writer = PostgresOutbox::new(pool.clone());
    writer.create_table_if_absent().await.unwrap();
    let record = |_| {
        let envelope = Envelope::new("placed");
        OutboxRecord::new("", "orders", "text/plain", "x".repeat(10_000), &envelope).unwrap()
    };
    let records: Vec<_> = (0..1_000).map(record).collect();
    let mut transaction = pool.begin().await.unwrap();
    writer.add_all(&mut transaction, &records).await.unwrap();
    transaction.commit().await.unwrap();

    let broker = MemoryBroker::new();
    let proxy = Proxy::in_front_of(&url).await;
    proxy.slow(125_000);
    let replica = async || {
        let mq = acemq::connect(broker.url()).await.unwrap();
        mq.declare_queue(&Queue::new("orders")).await.unwrap();
        let outbox = PostgresOutbox::new(PgPool::connect(&proxy.url_for(&url)).await.unwrap());
        (OutboxRelay::builder(&mq, outbox), mq)
    };
    // While one replica's claim holds the records, the others find the outbox empty.
    let stays_degraded = async || {
        let (relay, mq) = replica().await;
        let relay = relay.start();
        let started = Instant::now();
        let mut was_degraded = false;
        while started.elapsed() < LEASE * 5 / 2 {
            let is_up = mq.health().await.status == HealthStatus::Up;
            assert!(!(was_degraded && is_up), "up again with {} published", relay.published());
            was_degraded |= !is_up;
            sleep(Duration::from_millis(100)).await;
        }
        was_degraded
    };
    let degraded = tokio::join!(stays_degraded(), stays_degraded(), stays_degraded());
    assert_ne!(degraded, (false, false, false));

    // The proxy would keep reading the abandoned claims, which hold their row locks.
    proxy.reset();
    let (relay, _mq) = replica().await;
    let relay = relay.batch(100).start();
    eventually("a batch is published", 2 * LEASE, async || relay.published() > 0).await;
}
