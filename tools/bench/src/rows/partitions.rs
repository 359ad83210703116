//! The throughput that more replicas give a partitioned consumer.

use std::{mem, sync::Arc, time::Duration};

use acemq::{
    Client, HandlerError, Message,
    codec::RawBytes,
    partition::{PartitionedConsumer, Partitions},
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use crate::{
    bench::{Bench, delete_with_dead_letters, publisher, queue_name, send_all},
    countdown::Countdown,
    finding::Measure,
    pairs::{Pair, Reading, Side, alternate_sides, timed},
    row::Row,
};

const REPLICAS: &str = "three replicas against one, each limited to two handlers of 20 ms, on an \
    even backlog in 8 partitions with `without_delivery_limit()`; a new fleet in every round, \
    timed once the partitions have spread";
const DEPLOYED: &str = "as `partitions/replicas`, after each replica has been replaced in turn";

const PARTITIONS: u32 = 8;
const HANDLERS: usize = 2;
const HANDLER_TIME: Duration = Duration::from_millis(20);
/// The id of the messages that make the partitions spread. They take no time.
const WARM_UP: &str = "warm-up";

#[derive(Clone, Copy, PartialEq)]
enum Fleet {
    New,
    Deployed,
}

struct Replica {
    mq: Client,
    consumer: PartitionedConsumer,
    /// Has no permits until the clock starts.
    handlers: Arc<Semaphore>,
}

pub(super) fn rows() -> Vec<Row> {
    let row = |name, about, fleet| {
        let pairs = async move |bench: &Bench| run(bench, fleet).await;
        Row::compare(name, about, Measure::throughput_at_least(1.8), pairs).rounds(17).messages(32)
    };
    vec![
        row("partitions/replicas", REPLICAS, Fleet::New),
        row("partitions/deployed", DEPLOYED, Fleet::Deployed),
    ]
}

async fn run(bench: &Bench, fleet: Fleet) -> Result<Vec<Pair>> {
    let name = queue_name();
    let partitions = declare(&bench.mq, &name).await?;
    let pairs = alternate_sides(bench.rounds, async |side| match side {
        Side::Acemq => reading(bench, &partitions, 3, fleet).await,
        Side::Reference => reading(bench, &partitions, 1, Fleet::New).await,
    })
    .await;
    for partition in 0..PARTITIONS {
        delete_with_dead_letters(&bench.mq, &partitions.queue(partition)).await?;
    }
    bench.mq.delete_queue(&format!("{name}.partitions")).await?;
    bench.mq.delete_exchange(&name).await?;
    pairs
}

async fn declare(mq: &Client, name: &str) -> Result<Partitions> {
    Ok(mq.partitions(name, PARTITIONS).without_delivery_limit().await?)
}

async fn reading(
    bench: &Bench,
    partitions: &Partitions,
    size: usize,
    fleet: Fleet,
) -> Result<Reading> {
    let left = Countdown::new(bench.messages);
    let start = || Replica::start(bench, partitions.name(), Arc::clone(&left));
    let mut replicas = Vec::new();
    for _ in 0..size {
        replicas.push(start().await?);
    }
    if fleet == Fleet::Deployed {
        for replica in &mut replicas {
            mem::replace(replica, start().await?).close().await?;
        }
    }
    let warm_ups = timeout(Duration::from_mins(1), spread(bench, partitions, &replicas)).await??;
    try_join_all((0..PARTITIONS).map(|partition| {
        let share = (partition as usize..bench.messages).step_by(PARTITIONS as usize).len();
        send_all(bench.mq.clone(), partitions.queue(partition), share)
    }))
    .await?;
    let handlers: Vec<_> = replicas.iter().map(|replica| Arc::clone(&replica.handlers)).collect();
    let took = timed(async move {
        handlers.iter().for_each(|handlers| handlers.add_permits(HANDLERS));
        left.ended().await;
        Ok(())
    })
    .await?;
    let shares = try_join_all(replicas.into_iter().map(Replica::close)).await?;
    ensure!(
        shares.iter().sum::<u64>() == warm_ups + bench.messages as u64,
        "the shares are {shares:?}"
    );
    Ok(took)
}

/// Sends each partition messages until no replica has more than its share. Returns their number.
async fn spread(bench: &Bench, partitions: &Partitions, replicas: &[Replica]) -> Result<u64> {
    let acks = || replicas.iter().map(|replica| replica.consumer.counters().acknowledged);
    let share = u64::from(PARTITIONS).div_ceil(replicas.len() as u64);
    let mut sent = 0;
    loop {
        let before: Vec<_> = acks().collect();
        for partition in 0..PARTITIONS {
            let publisher = publisher(&bench.mq, partitions.queue(partition));
            publisher.send(&Bytes::new()).id(WARM_UP).await?;
            sent += 1;
        }
        while acks().sum::<u64>() < sent {
            sleep(HANDLER_TIME).await;
        }
        if acks().zip(before).all(|(after, before)| after - before <= share) {
            return Ok(sent);
        }
    }
}

impl Replica {
    async fn start(bench: &Bench, name: &str, left: Arc<Countdown>) -> Result<Self> {
        let mq = acemq::connect(&bench.broker).client_name("replica").await?;
        let handlers = Arc::new(Semaphore::new(0));
        let state = (Arc::clone(&handlers), left);
        let consumer = declare(&mq, name).await?.consumer().codec(RawBytes::default());
        let consumer = consumer.start(move |message| handle(state.clone(), message)).await?;
        Ok(Self { mq, consumer, handlers })
    }

    /// Returns the number of messages that it acknowledged.
    async fn close(self) -> Result<u64> {
        self.consumer.close().await?;
        self.mq.close().await?;
        Ok(self.consumer.counters().acknowledged)
    }
}

async fn handle(
    (handlers, left): (Arc<Semaphore>, Arc<Countdown>),
    message: Message<Bytes>,
) -> Result<(), HandlerError> {
    if message.id() == WARM_UP {
        return Ok(());
    }
    let _permit = handlers.acquire().await.map_err(acemq::fatal)?;
    sleep(HANDLER_TIME).await;
    left.count();
    Ok(())
}
