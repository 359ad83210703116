//! The time from a commit to its ordered handler, with several replicas.

use std::{
    future::ready,
    time::{Duration, Instant},
};

use acemq::{Client, Consumer, HandlerError, Message, OutboxRelay, Queue, outbox::RelayOrder};
use acemq_sql::PostgresOutbox;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use sqlx::{PgPool, Postgres};
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    time::{sleep, timeout},
};

use super::consume::default_consumer;
use crate::{
    bench::{Bench, body, delete_with_dead_letters, publisher, queue_name},
    finding::Measure,
    outbox::{Outbox, in_postgres},
    pairs::{Pair, Reading, alternate},
    row::Row,
    usage::cpu_seconds,
};

const REPLICAS: &str = "the p90 of the time from commit to handler with three replicas, against \
    one; each has its own connections, store, `PerOrderingKey` relay and ordered consumer, with \
    default settings; they write in turn, one record at a time; PostgreSQL, a quorum queue";

const PERCENTILE: usize = 90;
/// The default poll interval of an ordered relay's leader.
const LEADER_POLL: Duration = Duration::from_millis(40);
const HANDLER_TIMEOUT: Duration = Duration::from_secs(30);

/// A message's id, and when its handler started.
type Handled = (String, Instant);

struct Replica {
    mq: Client,
    pool: PgPool,
    writer: PostgresOutbox,
    relay: OutboxRelay,
    consumer: Consumer,
}

pub(super) fn rows() -> Vec<Row> {
    vec![
        Row::compare("relay/replicas", REPLICAS, Measure::time_at_most(10.0), replicas)
            .messages(30),
    ]
}

async fn replicas(bench: &Bench) -> Result<Vec<Pair>> {
    in_postgres(bench, async |outbox| {
        let one = async || reading(bench, outbox, 1).await;
        alternate(bench.rounds, one, async || reading(bench, outbox, 3).await).await
    })
    .await
}

/// Returns a reading whose time per message is the percentile.
async fn reading(bench: &Bench, outbox: &Outbox<Postgres>, replicas: usize) -> Result<Reading> {
    let queue = queue_name();
    bench.mq.declare_queue(&Queue::new(&queue).ordered()).await?;
    let (sender, mut handled) = unbounded_channel();
    let start = |_| Replica::start(bench, &outbox.table, &queue, sender.clone());
    let replicas = try_join_all((0..replicas).map(start)).await?;
    // A warm-up, which also waits for a leader.
    for replica in &replicas {
        replica.latency(&mut handled).await?;
    }
    let cpu = cpu_seconds();
    let mut latencies = Vec::new();
    // One record at a time: otherwise the leader's own writes would wake it for the others' records.
    for (index, replica) in replicas.iter().cycle().take(bench.messages).enumerate() {
        // The pauses spread the commits over the relay's cycle of waiting and claiming. The first
        // commit has no pause, so it waits for up to a whole cycle.
        let cycle = LEADER_POLL.max(latencies.first().copied().unwrap_or_default());
        sleep(cycle.mul_f64(index as f64 / bench.messages as f64)).await;
        latencies.push(replica.latency(&mut handled).await?);
    }
    let cpu_seconds = cpu_seconds() - cpu;
    try_join_all(replicas.into_iter().map(Replica::close)).await?;
    delete_with_dead_letters(&bench.mq, &queue).await?;
    latencies.sort_unstable();
    let latency = latencies[(bench.messages * PERCENTILE).div_ceil(100) - 1];
    Ok(Reading { seconds: latency.as_secs_f64() * bench.messages as f64, cpu_seconds })
}

impl Replica {
    async fn start(
        bench: &Bench,
        table: &str,
        queue: &str,
        handled: UnboundedSender<Handled>,
    ) -> Result<Self> {
        let mq = acemq::connect(&bench.broker).client_name("replica").await?;
        let pool = bench.postgres_pool().await?;
        let store = PostgresOutbox::new(pool.clone()).table(table)?;
        let writer = store.clone();
        let relay = OutboxRelay::builder(&mq, store).order(RelayOrder::PerOrderingKey).start();
        let handler = move |message: Message<Bytes>| {
            let sent = handled.send((message.id().to_owned(), Instant::now()));
            ready(sent.map_err(|error| HandlerError::from(acemq::fatal(error))))
        };
        let consumer = default_consumer(&mq, queue).ordered_by_key().start(handler).await?;
        Ok(Self { mq, pool, writer, relay, consumer })
    }

    /// Commits a record with a new key, and returns the time from calling `commit` to its handler.
    async fn latency(&self, handled: &mut UnboundedReceiver<Handled>) -> Result<Duration> {
        let publisher = publisher(&self.mq, self.consumer.queue().to_owned());
        let record =
            publisher.record(&body()).ordering_key(uuid::Uuid::new_v4().to_string()).await?;
        let mut transaction = self.pool.begin().await?;
        self.writer.add(&mut transaction, &record).await?;
        let committing = Instant::now();
        transaction.commit().await?;
        let next = timeout(HANDLER_TIMEOUT, handled.recv()).await.ok().flatten();
        let (id, started) = next.context("a record was not handled")?;
        ensure!(id == record.id(), "message {id} was handled instead of {}", record.id());
        Ok(started - committing)
    }

    async fn close(self) -> Result<()> {
        self.mq.close().await?;
        self.pool.close().await;
        ensure!(self.relay.failed() == 0, "{} records failed", self.relay.failed());
        Ok(())
    }
}
