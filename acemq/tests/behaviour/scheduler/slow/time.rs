//! Long delays on the memory broker, with a paused clock.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    scheduler::fixture::{DUE, Fixture},
    support::Broker,
};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// The number of publishes to each destination.
fn ways(broker: &Broker) -> BTreeMap<String, usize> {
    let mut ways = BTreeMap::new();
    for message in broker.memory.as_ref().unwrap().published() {
        *ways.entry(message.routing_key().to_owned()).or_default() += 1;
    }
    ways
}

// promise: SC-3
// promise: BX-10
#[tokio::test(start_paused = true)]
async fn four_hour_delay_is_four_hops_with_one_id() {
    let cpu_time = testkit::thread_time();
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let mut arrivals = fixture.receive().await;
    let begun = tokio::time::Instant::now();
    // The margin covers the time spent scheduling, so that the delay stays above four hours.
    let delay = 4 * HOUR + Duration::from_millis(900);
    let message = fixture.scheduler.after(delay, "", &*fixture.queue, "o-1");
    message.id("o-1").correlation_id("c-1").await.unwrap();
    let message = arrivals.whenever().await;
    assert_eq!((message.id(), message.envelope().correlation_id()), ("o-1", "c-1"));
    assert_eq!(begun.elapsed().as_secs() / 60, 4 * 60);
    let expected = BTreeMap::from([
        ("acemq.schedule.quorum.1h".to_owned(), 4),
        ("acemq.schedule.quorum.1s".to_owned(), 1),
        (fixture.queue.clone(), 1),
    ]);
    assert_eq!(ways(&broker), expected);
    let counters = fixture.scheduler.counters();
    assert_eq!((counters.scheduled, counters.hops, counters.delivered), (1, 4, 1));
    let took = testkit::thread_time() - cpu_time;
    assert!(took < Duration::from_secs(10), "it took {took:?}");
    fixture.mq.close().await.unwrap();
}

// promise: SC-1
// promise: SC-2
// promise: BX-10
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn any_delay_is_delivered_within_a_second() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let mut arrivals = fixture.receive().await;
    let begun = tokio::time::Instant::now();
    let mut delays: Vec<u64> = (0..500)
        .map(|n: u64| n.pow(3) * 7 % 10_000_000)
        .chain([86_400_000, 3_600_000, 7_300, 1_000, 999, 0])
        .collect();
    for delay in &delays {
        fixture.after(Duration::from_millis(*delay), &delay.to_string()).await;
    }
    for _ in &delays {
        let due = Duration::from_millis(arrivals.whenever().await.payload().parse().unwrap());
        let after = begun.elapsed();
        assert!(after >= due && after <= due + SECOND, "{due:?}: after {after:?}");
    }
    delays.sort_unstable();
    assert_eq!(fixture.scheduler.counters().delivered, delays.len() as u64);
    fixture.mq.close().await.unwrap();
}

// promise: SC-3
// promise: BX-10
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn year_long_delay_waits_in_broker_and_is_on_time() {
    let cpu_time = testkit::thread_time();
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let year = 365 * 24 * HOUR;
    let begun = tokio::time::Instant::now();
    fixture.after(year, "happy birthday").await;
    tokio::time::sleep(year / 2 + HOUR / 2).await;
    let memory = broker.memory.as_ref().unwrap();
    assert_eq!(memory.queue("acemq.schedule.quorum.1h").unwrap().len(), 1);
    assert_eq!(memory.queue(DUE).unwrap().len(), 0);
    assert_eq!(fixture.scheduler.consumer().unwrap().counters().in_flight, 0);
    let mut arrivals = fixture.receive().await;
    assert_eq!(arrivals.whenever().await.payload(), "happy birthday");
    let off = begun.elapsed().abs_diff(year);
    assert!(off <= SECOND, "{off:?}");
    let took = testkit::thread_time() - cpu_time;
    assert!(took < Duration::from_secs(60), "it took {took:?}");
    fixture.mq.close().await.unwrap();
}

// promise: SC-6
#[tokio::test(start_paused = true)]
async fn quorum_delay_queue_keeps_message_until_forwarded() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let mut arrivals = fixture.receive().await;
    fixture.scheduler.close().await.unwrap();
    let mq = broker.client().await;
    let scheduler = mq.scheduler().moves(false).await.unwrap();
    let delay = 3 * HOUR + Duration::from_millis(900);
    scheduler.after(delay, "", &*fixture.queue, "o-1").await.unwrap();

    mq.delete_queue(DUE).await.unwrap();
    tokio::time::sleep(HOUR + SECOND).await;
    let _moving = mq.scheduler().await.unwrap();
    let arrived = tokio::time::timeout(3 * HOUR, arrivals.whenever()).await;
    assert_eq!(arrived.unwrap().payload(), "o-1");
    let ways = ways(&broker);
    assert_eq!(ways["acemq.schedule.quorum.1h"], 2);
    assert!(ways.keys().all(|way| way.contains(".quorum.") || *way == fixture.queue), "{ways:?}");
}
