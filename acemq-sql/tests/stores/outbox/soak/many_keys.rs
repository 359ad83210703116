//! The keys' table under ordering keys that are each used once.

use std::time::Duration;

use acemq::{Envelope, OutboxRecord, health::HealthStatus, maintenance::Maintenance};
use testkit::{eventually, unique};

use crate::support::postgres::Database;

const KEYS: u32 = 1_000_000;
const PER_ROUND: u32 = 10_000;
/// The keys that may be waiting for the purge.
const BOUND: u64 = 50_000;

// promise: OB-14
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak"]
async fn million_keys_stay_bounded_with_maintenance_and_a_stuck_record() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let add = async |keys: std::ops::Range<u32>| {
        let record = |key: u32| {
            let envelope = Envelope::new("placed").with_ordering_key(key.to_string()).unwrap();
            OutboxRecord::new("", "orders", "text/plain", "", &envelope).unwrap()
        };
        let mut transaction = database.pool.begin().await.unwrap();
        outbox.add_all(&mut transaction, &Vec::from_iter(keys.map(record))).await.unwrap();
        transaction.commit().await.unwrap();
    };
    add(KEYS..KEYS + 1).await;
    database.execute("UPDATE acemq_outbox SET attempts = 10").await;
    let mq = acemq::connect(format!("memory://{}", unique("keys"))).await.unwrap();
    let second = Duration::from_secs(1);
    let maintenance =
        Maintenance::builder(&mq).outbox(outbox.clone(), second).every(second).start();

    let at_most = async |stamps| {
        let is_within = async || database.count("acemq_outbox_keys").await <= stamps;
        eventually("the purge keeps up", 120 * second, is_within).await;
    };
    for first in (0..KEYS).step_by(PER_ROUND as usize) {
        add(first..first + PER_ROUND).await;
        // A relay and the purge of its records would take most of the test's time.
        database.execute("DELETE FROM acemq_outbox WHERE attempts = 0").await;
        at_most(BOUND).await;
    }
    at_most(1).await;
    assert_eq!(database.text("id", "FROM acemq_outbox_keys").await, Some(KEYS.to_string()));
    assert_eq!(mq.health().await.status, HealthStatus::Up);
    maintenance.close().await.unwrap();
}
