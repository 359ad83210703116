//! Random faults, one after the other, under load.

use std::{
    collections::BTreeMap,
    env, fmt,
    time::{Duration, Instant},
};

use testkit::{BrokerVersion, eventually};

use crate::{
    fault::{Fault, Site},
    line::line,
    load::Load,
    node::{self, SOON, with_heartbeat},
};

const QUEUE: &str = "orders";

mod soak {
    use super::*;

    // promise: BX-9, ID-1, ID-3
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "soak; needs RabbitMQ"]
    async fn fifty_fault_cycles_on_rabbitmq_4_keep_one_effect() {
        cycles(BrokerVersion::V4, 50).await;
    }

    // promise: BX-9, ID-1, ID-3
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs RabbitMQ"]
    async fn every_fault_on_rabbitmq_4_keeps_one_effect() {
        cycles(BrokerVersion::V4, Fault::ALL.len()).await;
    }

    // promise: BX-9, ID-1, ID-3
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs RabbitMQ"]
    async fn every_fault_on_rabbitmq_3_keeps_one_effect() {
        cycles(BrokerVersion::V3, Fault::ALL.len()).await;
    }
}

/// Runs `count` fault cycles, unless the environment overrides the count.
async fn cycles(version: BrokerVersion, count: usize) {
    let before = alive_tasks();
    let broker = node::own(version).await;
    let count = variable("ACEMQ_FAULTS_CYCLES").unwrap_or(count);
    let seed = variable("ACEMQ_FAULTS_SEED").unwrap_or_else(|| fastrand::u64(..));
    println!("{version:?}: {count} cycles; again with ACEMQ_FAULTS_SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    node::declare(&broker, QUEUE).await;

    let (mut lines, mut near) = (Vec::new(), Vec::new());
    for _ in 0..4 {
        let (proxy, address) = line(&broker.url()).await;
        lines.push(proxy);
        near.push(with_heartbeat(&address));
    }
    let mut site = Site { broker, lines };
    let load = Load::start(QUEUE, &near[..2], &near[2..]).await;
    load.flows().await;
    let began = Instant::now();
    let mut summary = Summary::default();
    let mut deck = Vec::new();
    for cycle in 1..=count {
        if deck.is_empty() {
            deck = Fault::ALL.to_vec();
            random.shuffle(&mut deck);
        }
        let fault = deck.pop().unwrap();
        println!("{cycle}: {fault:?}");
        let start = Instant::now();
        fault.happen(&mut site, &load, &mut random).await;
        let over = Instant::now();
        load.flows().await;
        println!(
            "   over after {:.1?}, everything goes on {:.1?} later",
            over - start,
            over.elapsed()
        );
        summary.add(fault, over.elapsed());
    }
    let totals = load.end(&site.broker).await;
    println!("{count} cycles in {:?}, seed {seed}\n{summary}", began.elapsed());
    assert!(totals.confirmed > 0 && totals.redelivered > 0, "nothing was at stake: {totals}");
    drop(site);
    eventually("all tasks have ended", SOON, async || alive_tasks() <= before).await;
}

fn alive_tasks() -> usize {
    tokio::runtime::Handle::current().metrics().num_alive_tasks()
}

fn variable<T: std::str::FromStr>(name: &str) -> Option<T> {
    let text = env::var(name).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is no number: {text}")))
}

/// The recovery times, by kind of fault.
#[derive(Default)]
struct Summary(BTreeMap<String, Vec<Duration>>);

impl Summary {
    fn add(&mut self, fault: Fault, until_it_flowed: Duration) {
        self.0.entry(format!("{fault:?}")).or_default().push(until_it_flowed);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:22} times  until everything went on, median and longest", "fault")?;
        for (fault, times) in &self.0 {
            let mut times = times.clone();
            times.sort_unstable();
            let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
            let count = times.len();
            write!(f, "\n{fault:22} {count:5}  {median:>10.1?} {longest:>10.1?}")?;
        }
        Ok(())
    }
}
