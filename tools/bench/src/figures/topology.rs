//! The CPU time of checking and planning a topology as its queue count grows.

use acemq::{Exchange, Queue, Topology};
use anyhow::Result;

use super::{Figure, Rounds, figure};
use crate::{bench::Bench, usage::cpu_seconds};

pub(super) const ABOUT: &str = "the CPU time of planning a topology of bound queues with dead \
    letters on the in-memory broker, over the time for a tenth of the queues, in pairs";

/// Linear planning would grow 10 times, and quadratic planning 100.
pub(super) const FIGURES: &[Figure] =
    &[figure("growth", "times", Some(25.0)), figure("time", "s", None)];

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let mut rounds = Vec::with_capacity(bench.rounds);
    for _ in 0..bench.rounds {
        let small = plan(bench.messages.div_ceil(10)).await?;
        let large = plan(bench.messages).await?;
        rounds.push(vec![large / small, large]);
    }
    Ok(rounds)
}

/// Returns the CPU seconds.
async fn plan(queues: usize) -> Result<f64> {
    let mut topology = Topology::from(Exchange::topic("orders"));
    for name in (0..queues).map(|number| format!("orders.{number}")) {
        topology = topology.queue(Queue::new(&*name).dead_letters()).bind(&*name, "orders", &*name);
    }
    let mq = acemq::connect("memory://topology-growth").await?;
    let before = cpu_seconds();
    mq.plan(&topology).await?;
    let spent = cpu_seconds() - before;
    mq.close().await?;
    Ok(spent)
}
