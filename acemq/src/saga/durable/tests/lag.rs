//! The health of a worker whose due instances wait.

use std::time::Duration;

use tokio::time::sleep;

use super::nothing;
use crate::{Saga, health::HealthStatus, saga::MemorySagaStore};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn full_worker_is_degraded_only_while_instance_is_over_a_minute_late() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let mq = crate::connect("memory://saga-lag").await.unwrap();
    let pay = async |(): (), _| {
        sleep(100 * SECOND).await;
        anyhow::Ok(())
    };
    let saga = Saga::durable("order", MemorySagaStore::new()).external_step("pay", pay, nothing);
    let saga = saga.timeout(200 * SECOND).build().unwrap();
    for id in ["o-1", "o-2"] {
        let _ = saga.start(id, &()).await.unwrap();
    }
    let _worker = saga.worker().concurrency(1).owned_by(&mq).start();
    for (seconds, status) in
        [(59, HealthStatus::Up), (15, HealthStatus::Degraded), (40, HealthStatus::Up)]
    {
        sleep(seconds * SECOND).await;
        assert_eq!(mq.health().await.status, status);
    }
    assert_eq!(log.lines_with(&["WARN", "behind"]).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn wait_for_long_poll_interval_is_healthy() {
    let mq = crate::connect("memory://saga-long-poll").await.unwrap();
    let store = MemorySagaStore::new();
    let process =
        || Saga::durable("order", store.clone()).external_step("pay", nothing::<()>, nothing);
    let worker = process().build().unwrap().worker().poll(600 * SECOND).owned_by(&mq).start();
    sleep(SECOND).await;
    let _ = process().build().unwrap().start("o-1", &()).await.unwrap();
    sleep(500 * SECOND).await;
    assert_eq!(worker.counters().taken, 0);
    assert_eq!(mq.health().await.status, HealthStatus::Up);
}
