//! Releases that change or remove a schedule.

use acemq::{Envelope, OutboxRecord, Recurring};
use tokio::time::sleep;

use super::{HOUR, MINUTE, Service, Tick};

// promise: RC-3
#[tokio::test(start_paused = true)]
async fn changed_schedule_cancels_stored_occurrence() {
    let service = Service::new().await;
    let old = service.replica(1, 30 * MINUTE).await;
    let _new = service.replica(2, HOUR).await;
    sleep(10 * MINUTE).await;
    old.stop().await;

    sleep(HOUR).await;
    assert_eq!(service.ticks().await, [(60, 2)]);
}

// promise: RC-3
#[tokio::test(start_paused = true)]
async fn rolling_deploy_publishes_both_schedules_once() {
    let service = Service::new().await;
    let _old = (service.replica(1, 10 * MINUTE).await, service.replica(1, 10 * MINUTE).await);
    let _new = (service.replica(2, 15 * MINUTE).await, service.replica(2, 15 * MINUTE).await);

    sleep(HOUR + MINUTE).await;
    let minutes: Vec<_> = service.ticks().await.into_iter().map(|(minute, _)| minute).collect();
    assert_eq!(minutes, [10, 15, 20, 30, 40, 45, 50, 60]);
}

#[tokio::test(start_paused = true)]
async fn new_release_replaces_payload_and_routing_key() {
    let service = Service::new().await;
    service.replica(1, HOUR).await.stop().await;
    let _new = service
        .replica_with(async |mq| {
            let (publisher, tick) = (mq.publisher("jobs", "tock"), |at| Tick { at, release: 2 });
            Recurring::every("ticks", HOUR)
                .start_with(publisher, service.outbox.clone(), tick)
                .await
        })
        .await;

    sleep(HOUR + MINUTE).await;
    assert_eq!(service.ticks().await, [(60, 2)]);
    assert_eq!(service.broker.published()[0].routing_key(), "tock");
}

#[tokio::test(start_paused = true)]
async fn occurrence_due_within_two_minutes_is_kept() {
    let service = Service::new().await;
    service.replica(1, 30 * MINUTE).await.stop().await;
    sleep(28 * MINUTE).await;

    let _new = service.replica(2, HOUR).await;
    sleep(HOUR).await;
    assert_eq!(service.ticks().await, [(30, 1), (60, 2)]);
}

// promise: RC-3
#[tokio::test(start_paused = true)]
async fn retired_schedule_ends_with_last_old_replica() {
    let service = Service::new().await;
    let old = service.replica(1, 10 * MINUTE).await;
    let retire = async |mq: &_| Recurring::retire("ticks", mq, service.outbox.clone()).await;
    let _new = service.replica_with(retire).await;
    sleep(15 * MINUTE).await;
    old.stop().await;

    sleep(HOUR).await;
    assert_eq!(service.ticks().await, [(10, 1)]);
    assert_eq!(service.scheduled().await, 0);
}

#[tokio::test(start_paused = true)]
async fn records_with_similar_ids_are_not_cancelled() {
    let service = Service::new().await;
    for id in ["ticks@5", "ticks2@9000-01-01T00:00:00Z", "ticks@9000-01-01T00:00:00Z:x"] {
        let envelope = Envelope::new("tick").with_id(id);
        let record = OutboxRecord::new("jobs", "tick", "text/plain", "", &envelope).unwrap();
        service.outbox.add(&record.after(HOUR));
    }
    let _replica = service.replica(1, HOUR).await;
    assert_eq!(service.scheduled().await, 4);
}

// promise: RC-5
#[tokio::test(start_paused = true)]
async fn other_process_with_same_name_warns_only_for_another_message() {
    for (interval, key) in [(MINUTE, "tock"), (HOUR, "tock"), (MINUTE, "tick"), (HOUR, "tick")] {
        let (log, _guard) = testkit::logs::of_this_thread();
        let service = Service::new().await;
        let first = service.replica(1, interval).await;
        let every = Recurring::every("ticks", interval);
        let tick = |at| Tick { at, release: 2 };
        let second = service
            .replica_with(async |mq| {
                every.start_with(mq.publisher("jobs", key), service.outbox.clone(), tick).await
            })
            .await;
        sleep(5 * MINUTE).await;
        let warnings = log.lines_with(&["WARN", "its own name"]);
        assert_eq!(warnings.is_empty(), key == "tick", "{interval:?}: {warnings:?}");
        first.stop().await;
        second.stop().await;
    }
}
