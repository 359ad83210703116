//! Relays wait for a slow broker, and report a silent one.

use std::time::{Duration, Instant};

use acemq::{
    Client, ErrorKind, OutboxRelay, Queue,
    outbox::{MemoryOutboxStore, OutboxStore as _, RelayOrder, RelayState},
};
use testkit::{BrokerVersion::V4, eventually};
use tokio::time::{sleep, timeout};

use super::{BACKLOG_SECONDS, SlowBroker};
use crate::{
    node::{SOON, shared},
    queues::do_to,
};

const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
const RECORDS: u32 = 100;
const RATE: u32 = RECORDS / BACKLOG_SECONDS;

/// Numbered records for `queue`.
async fn outbox_with(mq: &Client, queue: &str, records: u32) -> MemoryOutboxStore {
    let outbox = MemoryOutboxStore::new();
    let publisher = mq.publisher::<u32>("", queue);
    for number in 0..records {
        let record = publisher.record(&number).ordering_key(key_of(number).to_string());
        outbox.add(&record.await.unwrap());
    }
    outbox
}

/// Some keys repeat within a batch, and most of the batch is still in flight at once.
fn key_of(number: u32) -> u32 {
    number % 95
}

async fn drained(outbox: &MemoryOutboxStore) {
    let is_empty = async || outbox.pending_count().await.unwrap() == 0;
    eventually("all records are marked", 3 * SOON, is_empty).await;
}

async fn reports_missing_confirm(relay: &OutboxRelay) {
    let mut states = relay.states();
    let failing = states.wait_for(|state| matches!(state, RelayState::Failing { .. }));
    let state = timeout(SOON, failing).await.expect("the relay fails").unwrap().clone();
    assert!(format!("{state:?}").contains("no confirm within 10s"), "{state:?}");
}

async fn three_relays_send_each_record_once(records: u32, per_second: u32) {
    let broker = SlowBroker::start(V4).await;
    let outbox = outbox_with(&broker.direct, "orders", records).await;
    let clients = [broker.client().await, broker.client().await, broker.client().await];
    broker.proxy.limit_publishes(per_second);
    let _relays = clients
        .each_ref()
        .map(|mq| OutboxRelay::builder(mq, outbox.clone()).order(RelayOrder::Relaxed).start());
    drained(&outbox).await;
    assert_eq!(broker.publishes_of(&clients).await, records as usize);
}

// promises: OB-24, OB-38
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn batches_outlasting_confirm_timeout_are_sent_once() {
    // Three default batches. A relay can prefetch one, so only two are sure to be sent at once.
    three_relays_send_each_record_once(3_000, 2_000 / BACKLOG_SECONDS).await;
}

// promise: OB-38
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn ordered_relay_waiting_for_confirms_or_capacity_keeps_order() {
    let relay_with = async |capacity| {
        let broker = SlowBroker::start(V4).await;
        let outbox = outbox_with(&broker.direct, "orders", RECORDS).await;
        let mq = acemq::connect(&*broker.url).max_outstanding_publishes(capacity).await.unwrap();
        broker.proxy.limit_publishes(RATE);
        let relay = OutboxRelay::builder(&mq, outbox).order(RelayOrder::PerOrderingKey).build();
        relay.drain().await.map_err(|error| error.to_string())?;

        eventually("all are counted", SOON, async || {
            broker.depth("orders").await >= RECORDS.into()
        })
        .await;
        let messages =
            broker.direct.peek("orders").allow_requeue().limit(1_000).messages().await.unwrap();
        let mut numbers: Vec<u32> =
            messages.iter().map(|it| serde_json::from_slice(it.body()).unwrap()).collect();
        numbers.sort_by_key(|number| key_of(*number));
        Ok::<_, String>(numbers)
    };
    let mut expected = Vec::from_iter(0..RECORDS);
    expected.sort_by_key(|number| key_of(*number));
    let relayed = tokio::join!(Box::pin(relay_with(1_000)), Box::pin(relay_with(5)));
    assert_eq!(relayed, (Ok(expected.clone()), Ok(expected)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn ordered_relay_on_slow_link_leaves_backlog_to_standby() {
    let broker = SlowBroker::start(V4).await;
    let outbox = outbox_with(&broker.direct, "orders", 3 * RECORDS).await;
    let start = |mq| {
        let relay = OutboxRelay::builder(mq, outbox.clone()).batch(RECORDS as usize);
        relay.order(RelayOrder::PerOrderingKey).start()
    };
    let mq = broker.client().await;
    broker.proxy.limit_publishes(RATE);
    let _leader = start(&mq);
    eventually("it leads", SOON, async || broker.proxy.publishes() > 0).await;
    let standby = start(&broker.direct);
    drained(&outbox).await;
    assert_eq!(standby.published(), u64::from(2 * RECORDS));
    assert_eq!(broker.publishes_of(&[mq]).await, RECORDS as usize);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn drain_timeout_ends_slow_batch_and_marks_confirmed_records() {
    for order in [RelayOrder::Relaxed, RelayOrder::PerOrderingKey] {
        let broker = SlowBroker::start(V4).await;
        let outbox = outbox_with(&broker.direct, "orders", RECORDS).await;
        let mq = acemq::connect(&*broker.url).drain_timeout(Duration::from_secs(2)).await.unwrap();
        broker.proxy.limit_publishes(2);
        let relay = OutboxRelay::builder(&mq, outbox.clone()).order(order).start();
        eventually("records arrive", SOON, async || broker.depth("orders").await > 1).await;
        assert_eq!(relay.close().await.unwrap_err().kind(), ErrorKind::Timeout);
        let marked = u64::from(RECORDS) - outbox.pending_count().await.unwrap();
        assert!((1..=broker.proxy.publishes() as u64).contains(&marked), "{order:?}: {marked}");
        assert_eq!(relay.published(), marked);
    }
}

/// Returns the time until a relay reports a suspended queue, while another one keeps confirming.
async fn time_to_report_dead_queue() -> Duration {
    let node = &shared(V4).await;
    let mq = acemq::connect(node.url()).await.unwrap();
    let [dead, live] = ["dead", "live"].map(testkit::unique);
    for queue in [&dead, &live] {
        mq.declare_queue(&Queue::new(&**queue).classic()).await.unwrap();
    }
    let outbox = outbox_with(&mq, &dead, 1).await;
    do_to(node, &dead, "sys:suspend(Process)").await;
    let started = Instant::now();
    let relay = OutboxRelay::builder(&mq, outbox.clone()).order(RelayOrder::Relaxed).start();
    let traffic = async {
        while mq.send_to_queue(&live, &0).await.is_ok() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = reports_missing_confirm(&relay) => {}
        () = traffic => panic!("the live queue stopped confirming"),
    }
    let took = started.elapsed();
    do_to(node, &dead, "sys:resume(Process)").await;
    drained(&outbox).await;
    mq.close().await.unwrap();
    took
}

// promise: OB-38
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn live_queue_does_not_hide_dead_queue() {
    assert!(time_to_report_dead_queue().await >= CONFIRM_TIMEOUT);
}

mod soak {
    use acemq::health::HealthStatus;

    use super::*;

    const REPORTED_WITHIN: Duration = Duration::from_secs(12);

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "soak; needs RabbitMQ"]
    async fn batches_outlasting_lease_are_sent_once() {
        // One relay takes all records for 70 s. The others would claim whatever expires.
        three_relays_send_each_record_once(210, 3).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "soak; needs RabbitMQ"]
    async fn relay_is_behind_before_its_slow_batch_ends() {
        let broker = SlowBroker::start(V4).await;
        let outbox = outbox_with(&broker.direct, "orders", 2 * RECORDS).await;
        let mq = broker.client().await;
        broker.proxy.limit_publishes(2);
        let relay = OutboxRelay::builder(&mq, outbox).order(RelayOrder::Relaxed).start();
        eventually("health reports the lag", Duration::from_mins(2), async || {
            let health = mq.health().await;
            health.status != HealthStatus::Up && format!("{health:?}").contains("behind")
        })
        .await;
        assert_eq!(relay.published(), 0);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "soak; needs RabbitMQ"]
    async fn dead_queue_is_reported_in_time() {
        let took = time_to_report_dead_queue().await;
        assert!(took < REPORTED_WITHIN, "{took:?}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "soak; needs RabbitMQ"]
    async fn freeze_within_slow_batch_is_reported_in_time_and_repeats_it_once() {
        let mut broker = SlowBroker::start(V4).await;
        // They fit into one batch.
        let records = 2 * RECORDS;
        let outbox = outbox_with(&broker.direct, "orders", records).await;
        let mq = broker.client().await;
        broker.proxy.limit_publishes(RATE);
        let relay = OutboxRelay::builder(&mq, outbox.clone()).order(RelayOrder::Relaxed).start();
        eventually("records arrive", SOON, async || broker.depth("orders").await > 10).await;

        broker.proxy.stall();
        timeout(REPORTED_WITHIN, reports_missing_confirm(&relay)).await.expect("a report in time");
        broker.proxy.restore().await;
        drained(&outbox).await;
        let publishes = broker.publishes_of(&[mq]).await;
        assert!(publishes <= 2 * records as usize, "{publishes}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "soak; needs RabbitMQ"]
    async fn small_batch_lets_sends_through_beside_backlog() {
        let broker = SlowBroker::start(V4).await;
        let outbox = outbox_with(&broker.direct, "orders", 1_000).await;
        let mq = broker.client().await;
        broker.proxy.limit_publishes(50);
        let relay = OutboxRelay::builder(&mq, outbox).order(RelayOrder::Relaxed).batch(100).start();
        while relay.published() < 300 {
            mq.send_to_queue("orders", &0).await.unwrap();
        }
        mq.close().await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "soak; needs RabbitMQ"]
    async fn large_records_on_narrow_link_are_sent_once() {
        let broker = SlowBroker::start(V4).await;
        let mq = broker.client().await;
        let outbox = MemoryOutboxStore::new();
        let orders = mq.publisher::<String>("", "orders");
        for _ in 0..RECORDS {
            outbox.add(&orders.record(&"x".repeat(50_000)).await.unwrap());
        }
        broker.proxy.slow(125_000);
        let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();
        drained(&outbox).await;
        assert_eq!(broker.publishes_of(&[mq]).await, RECORDS as usize);
    }
}
