//! Leader election between the relays of a table.

use std::time::Duration;

use acemq::{
    ErrorKind, OutboxRelay, Queue,
    outbox::{OutboxStore, RelayState},
    testing::MemoryBroker,
};
use testkit::eventually;

use super::{
    add,
    database::{self, Database, Outbox, PAST},
};

const SOON: Duration = Duration::from_secs(20);
const NOW: Duration = Duration::ZERO;

// promise: BX-5
#[database::test]
async fn leader_lock_is_exclusive_until_released() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    // A separate pool, as in another process.
    let other = Outbox::new(database.another_pool().await);

    let lock = outbox.lead(NOW).await.unwrap().unwrap();
    assert!(!lock.is_lost());
    assert!(other.lead(NOW).await.unwrap().is_none());
    assert!(outbox.clone().lead(NOW).await.unwrap().is_none());

    // Another table has a separate lock.
    let second = Outbox::new(database.pool.clone()).table("second_outbox").unwrap();
    second.create_table_if_absent().await.unwrap();
    assert!(second.lead(NOW).await.unwrap().is_some());

    let (taken, ()) = tokio::join!(other.lead(SOON), async {
        lock.release().await;
    });
    let taken = taken.unwrap().unwrap();
    assert!(outbox.lead(NOW).await.unwrap().is_none());
    // Dropped, not released.
    drop(taken);
    assert!(outbox.lead(SOON).await.unwrap().is_some());
}

// promise: BX-5
#[database::server_test]
async fn cut_off_leader_loses_lock_before_it_is_free() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let (proxy, pool) = database.distant_pool().await;
    let proxy = proxy.unwrap();
    let lock = Outbox::new(pool).lead(NOW).await.unwrap().unwrap();
    // Neither side notices that the connection is gone.
    proxy.stall();
    assert!(outbox.lead(SOON).await.unwrap().is_some());
    assert!(lock.is_lost());
}

#[database::test]
async fn leader_lock_needs_no_pool_connection() {
    let database = Database::create().await;
    database.outbox().await;
    let outbox = Outbox::new(database.pool_of_one().await);
    let lock = outbox.lead(NOW).await.unwrap().unwrap();
    assert!(outbox.claim_batch(1, SOON).await.unwrap().is_empty());
    lock.release().await;
}

#[database::test]
async fn lead_on_missing_table_is_not_found() {
    let database = Database::create().await;
    let outbox = Outbox::new(database.pool.clone()).table("nowhere").unwrap();
    assert_eq!(outbox.lead(NOW).await.unwrap_err().kind(), ErrorKind::NotFound);
}

// promise: BX-5
#[database::server_test]
async fn ended_session_loses_and_frees_leader_lock() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let lock = outbox.lead(NOW).await.unwrap().unwrap();
    assert!(database.end_other_sessions().await);
    eventually("the lock is lost", SOON, async || lock.is_lost()).await;
    assert!(outbox.lead(SOON).await.unwrap().is_some());
}

#[database::test]
async fn unlimited_wait_acquires_free_leader_lock() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    assert!(outbox.lead(Duration::MAX).await.unwrap().is_some());
}

#[database::server_test]
async fn release_returns_only_after_lock_is_free() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let (proxy, pool) = database.distant_pool().await;
    let mut proxy = proxy.unwrap();
    let distant = Outbox::new(pool);
    let lock = distant.lead(NOW).await.unwrap().unwrap();
    // Without this, the server would see the connection close at once.
    proxy.stall();
    let next_relay = async {
        lock.release().await;
        assert!(outbox.lead(NOW).await.unwrap().is_some(), "the lock is still held");
    };
    tokio::join!(next_relay, async {
        eventually("the unlock is sent", SOON, async || proxy.under_way() > 0).await;
        proxy.restore().await;
    });
}

#[database::test]
async fn standby_of_frozen_leader_is_degraded_until_it_takes_over() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    let record = mq.publisher::<u8>("", "orders").record(&1).ordering_key("a").await.unwrap();
    add(&database, &outbox, &[record]).await;
    // A frozen process keeps its lock file, and claims nothing.
    let frozen = outbox.lead(NOW).await.unwrap().unwrap();
    let health = async || format!("{:?}", mq.health().await);
    let standby = async || {
        let relay = OutboxRelay::builder(&mq, outbox.clone()).start();
        eventually("it stands by", SOON, async || relay.state() == RelayState::StandingBy).await;
        relay
    };

    let relay = standby().await;
    assert!(!health().await.contains("Degraded"), "{}", health().await);
    relay.close().await.unwrap();

    database.execute(&format!("UPDATE acemq_outbox SET created_at = {PAST}")).await;
    let relay = standby().await;
    let report = health().await;
    assert!(report.contains("Degraded") && report.contains("frozen"), "{report}");

    frozen.release().await;
    let has_recovered = async || relay.published() == 1 && !health().await.contains("Degraded");
    eventually("it has taken over", SOON, has_recovered).await;
    mq.close().await.unwrap();
}
