//! Measures how much the other customers' backlog delays a healthy one.
//!
//! A healthy customer gets 200 events, ten a second, alone and beside three troubled endpoints. One of
//! those has 500 calls of 2 s waiting, one has 500 and accepts five a second, and one has 2,000 and
//! fails every call. This is the time from an event's planned request to the arrival of its call, over
//! four rounds:
//!
//! | | Median | p99 |
//! |---|---|---|
//! | Alone | 20 to 27 ms | 30 to 52 ms |
//! | Beside the backlog | 48 to 65 ms | 90 to 188 ms |
//!
//! That is an unoptimized build with three replicas, which share two cores with RabbitMQ 4.2 and
//! PostgreSQL 15. A dead endpoint fails as fast as it is called, so its backlog costs CPU time, and the
//! delay grows on a machine that has none to spare. To repeat it, run
//! `cargo test -p acemq-examples --test examples webhooks::on_demand -- --ignored --nocapture`.

use std::time::Instant;

use futures_util::future::join_all;
use testkit::{BrokerVersion, VirtualHost};
use tokio::time::sleep_until;

use super::*;

const ROUNDS: usize = 4;
const EVENTS: usize = 200;
const INTERVAL: Duration = Duration::from_millis(100);

/// Returns the median and the p99 of the milliseconds from an event's request to its first call.
async fn measure(has_backlog: bool) -> [u128; 2] {
    let (host, database) =
        tokio::join!(VirtualHost::create(BrokerVersion::V4), PostgresDatabase::create());
    let broker = host.url();
    let replicas = join_all([(); 3].map(|()| Replica::start(&broker, database.url(), &[]))).await;
    // It opens the connections and prepares the statements.
    for replica in &replicas {
        let endpoint = Endpoint::start(AT_ONCE, HEALTHY).await;
        replica.register("warm-up", &endpoint, 4).await;
        replica.send("warm-up", 0..20).await;
        replica.wait_for("warm-up", "pending", 0).await;
    }
    let mut others = Vec::new();
    if has_backlog {
        for (id, delay, rule, events) in [
            ("slow", Duration::from_secs(2), HEALTHY, 500),
            ("throttling", AT_ONCE, FIVE_A_SECOND, 500),
            ("dead", AT_ONCE, DEAD, 2_000),
        ] {
            let endpoint = Endpoint::start(delay, rule).await;
            replicas[0].register(id, &endpoint, 4).await;
            replicas[0].send(id, 0..events).await;
            others.push((id, endpoint));
        }
    }

    let healthy = Endpoint::start(AT_ONCE, HEALTHY).await;
    replicas[0].register("healthy", &healthy, 4).await;
    // Latency counts from the planned time, so a slow request cannot hide the delay of the next.
    let start = Instant::now();
    let planned = |event: usize| start + INTERVAL * u32::try_from(event).expect("a small number");
    join_all((0..EVENTS).map(async |event| {
        sleep_until(planned(event).into()).await;
        replicas[event % 3].send("healthy", event..event + 1).await;
    }))
    .await;
    replicas[0].wait_for("healthy", "delivered", EVENTS).await;
    for (id, endpoint) in others {
        assert_ne!(replicas[0].status(id).await["pending"], 0, "{id} has no backlog left");
        println!("  {id}: {} calls", endpoint.called().len());
    }

    let record = healthy.record();
    let first_call = |event| record.calls.iter().find(|call| call.event == event).expect("a call");
    let mut latencies = Vec::from_iter((0..EVENTS).map(|n| first_call(n).at - planned(n)));
    latencies.sort();
    [50, 99].map(|percent| latencies[(EVENTS * percent).div_ceil(100) - 1].as_millis())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement; needs RabbitMQ and PostgreSQL"]
async fn healthy_customer_prints_its_latency() {
    for round in 1..=ROUNDS {
        // The order alternates, so that a drift in the machine's load favours neither.
        let is_backlog_first = round % 2 == 0;
        let (first, second) = (measure(is_backlog_first).await, measure(!is_backlog_first).await);
        let (alone, beside) = if is_backlog_first { (second, first) } else { (first, second) };
        println!(
            "round {round}: median and p99 in ms: {alone:?} alone, {beside:?} beside the backlog"
        );
    }
    println!("target: the p99 beside the backlog is at most 1,000 ms higher");
}
