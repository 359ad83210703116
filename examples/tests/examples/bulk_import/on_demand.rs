//! Measures how much of the limit a backlog uses, and how much it delays another tenant.
//!
//! | | Measured | Target |
//! |---|---|---|
//! | Consumers' share of 20 a second, with one and three replicas | 100 %, 100 % | 90 % |
//! | Consumers' share of 200 a second, with one and three replicas | 100 %, 99.8 % | 90 % |
//! | The example's calls a second, with a limit of 20 | 20.0 | 18 |
//! | Ten chunks alone, in three rounds | 0.55 to 0.58 s | |
//! | Ten chunks beside another tenant's 20,000 | 1.0 to 1.7 s | 2.1 s |
//!
//! That is an unoptimized build, which shares two cores with RabbitMQ 4.2 and PostgreSQL 15. The example has
//! three replicas, and its API answers in 50 ms.
//!
//! To repeat it, run
//! `cargo test -p acemq-examples --test examples bulk_import::on_demand -- --ignored --nocapture --test-threads 1`.

use std::time::Instant;

use acemq::{
    Message,
    consume::{RateLimit, Router},
};
use acemq_sql::PostgresIdempotency;
use futures_util::future::join_all;
use testkit::{BrokerVersion, VirtualHost};
use tokio::sync::mpsc;

use super::*;

const ROUNDS: usize = 3;

/// The starts a second between the first and the last of these.
fn rate(starts: &[Instant]) -> f64 {
    let [first, .., last] = starts else { panic!("too few starts") };
    (starts.len() - 1) as f64 / last.duration_since(*first).as_secs_f64()
}

/// Returns the rate at which consumers, each with its own client and pool, drain ten seconds of backlog.
async fn drain(per_second: u32, replicas: usize) -> f64 {
    let (host, database) =
        tokio::join!(VirtualHost::create(BrokerVersion::V4), PostgresDatabase::create());
    let (started, mut starts) = mpsc::unbounded_channel();
    let mut running = Vec::new();
    for _ in 0..replicas {
        let inbox = PostgresIdempotency::new(connect(&database).await);
        inbox.create_table_if_absent().await.expect("create the table");
        let limit = RateLimit::per_second(per_second).shared(inbox, "api");
        let note = async |started: mpsc::UnboundedSender<Instant>, _: Message<u32>| {
            anyhow::Ok(started.send(Instant::now())?)
        };
        let mq = acemq::connect(host.url()).await.expect("connect");
        let jobs = mq.subscribe("jobs", Router::with_state(started.clone()).on("job", note));
        let jobs = jobs.concurrency(8).consumer(|it| it.rate_limit(limit));
        running.push((jobs.await.expect("subscribe"), mq));
    }
    for (consumer, _) in &running {
        consumer.pause().await.expect("pause");
    }
    let (mq, backlog) = (&running[0].1, 10 * per_second);
    for job in 0..backlog {
        mq.send_to_queue("jobs", &job).message_type("job").await.expect("send");
    }
    for (consumer, _) in &running {
        consumer.resume().await.expect("resume");
    }
    let mut times = Vec::new();
    for _ in 0..backlog {
        times.push(starts.recv().await.expect("a start"));
    }
    for (_, mq) in &running {
        mq.close().await.expect("close");
    }
    times.sort();
    rate(&times)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement; needs RabbitMQ and PostgreSQL"]
async fn consumers_print_their_share_of_limit() {
    for (per_second, replicas) in [(20, 1), (20, 3), (200, 1), (200, 3)] {
        let share = 100.0 * drain(per_second, replicas).await / f64::from(per_second);
        println!("{per_second} a second, {replicas} replicas: {share:.1} %");
    }
    println!("target: at least 90 %");
}

/// Returns the time from an upload of ten chunks until it has finished.
async fn import_ten(replica: &Replica) -> Duration {
    let started = Instant::now();
    let import = replica.upload("small", "small", 10).await;
    replica.wait_for(import, "status", "finished").await;
    started.elapsed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement; needs RabbitMQ and PostgreSQL"]
async fn small_import_prints_its_time() {
    let (host, database) =
        tokio::join!(VirtualHost::create(BrokerVersion::V4), PostgresDatabase::create());
    let (broker, api) = (host.url(), Api::start(Duration::from_millis(50), HEALTHY).await);
    let start = || Replica::start(&broker, database.url(), &api, &[]);
    let replicas = join_all([start(), start(), start()]).await;
    // It opens the connections and prepares the statements.
    import_ten(&replicas[0]).await;
    for round in 1..=ROUNDS {
        let alone = import_ten(&replicas[0]).await;
        let before = api.count("");
        let large = replicas[1].upload("large", "large", 20_000).await;
        eventually("200 chunks are called", SOON, async || api.count("") >= before + 200).await;
        let calls = Vec::from_iter(api.calls()[before..].iter().map(|call| call.at));
        let beside = import_ten(&replicas[0]).await;
        replicas[1].cancel(large).await;
        println!(
            "round {round}: {alone:.2?} alone, {beside:.2?} beside a backlog that made {:.1} calls a second",
            rate(&calls)
        );
        // The calls that were waiting for the limit must not count in the next round.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    println!(
        "target: at most twice the time alone plus one second, and at least 18 calls a second"
    );
}
