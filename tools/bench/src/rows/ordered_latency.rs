//! The time from a commit to its ordered handler, beside a stuck key and with several replicas.

use std::{
    future::ready,
    time::{Duration, Instant},
};

use acemq::{
    Client, Consumer, HandlerError, Message, OutboxRelay, OutboxStore as _, Queue, RelayOrder,
};
use acemq_sql::PostgresOutbox;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use sqlx::{AssertSqlSafe, Executor as _, PgPool, Postgres};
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

const STUCK: &str = "the median time from commit to handler for other keys, while a stuck key has \
    50,000 records, against 10; `PerOrderingKey` with default settings; the writer has its own store, \
    so the relay finds records by polling; one record at a time, PostgreSQL, a quorum queue";
const STUCK_WOKEN: &str =
    "as `relay/stuck-key`, with a writer that shares the relay's store, so that `add` wakes it";
const REPLICAS: &str = "the p90 of the time from commit to handler with three replicas, against \
    one; each has its own connections, store, `PerOrderingKey` relay and ordered consumer, with \
    default settings; they write in turn, one record at a time; PostgreSQL, a quorum queue";

const FEW_STUCK: usize = 10;
const MANY_STUCK: usize = 50_000;
/// The default poll interval of an ordered relay's leader.
const LEADER_POLL: Duration = Duration::from_millis(40);
const HANDLER_TIMEOUT: Duration = Duration::from_secs(30);

/// A message's id, and when its handler started.
type Handled = (String, Instant);

#[derive(Clone, Copy)]
enum Writer {
    SharesStore,
    OwnStore,
}

#[derive(Clone, Copy)]
struct Setup {
    replicas: usize,
    writer: Writer,
    percentile: usize,
}

struct Replica {
    mq: Client,
    pool: PgPool,
    writer: PostgresOutbox,
    relay: OutboxRelay,
    consumer: Consumer,
}

pub(super) fn rows() -> Vec<Row> {
    let stuck = |name, about, at_most, writer| {
        let pairs = async move |bench: &Bench| stuck_key(bench, writer).await;
        Row::compare(name, about, Measure::Time { at_most }, pairs)
    };
    vec![
        stuck("relay/stuck-key", STUCK, Some(4.0), Writer::OwnStore).messages(15),
        stuck("relay/stuck-key/woken", STUCK_WOKEN, None, Writer::SharesStore).messages(7),
        Row::compare("relay/replicas", REPLICAS, Measure::time_at_most(10.0), replicas)
            .messages(30),
    ]
}

async fn stuck_key(bench: &Bench, writer: Writer) -> Result<Vec<Pair>> {
    let setup = Setup { replicas: 1, writer, percentile: 50 };
    with_stuck_key(bench, FEW_STUCK, async |few| {
        with_stuck_key(bench, MANY_STUCK, async |many| {
            let beside_few = async || reading(bench, few, setup).await;
            alternate(bench.rounds, beside_few, async || reading(bench, many, setup).await).await
        })
        .await
    })
    .await
}

/// Measures on an outbox with `records` records of one key, whose first has no attempts left.
async fn with_stuck_key(
    bench: &Bench,
    records: usize,
    measure: impl AsyncFnOnce(&Outbox<Postgres>) -> Result<Vec<Pair>>,
) -> Result<Vec<Pair>> {
    in_postgres(bench, async |outbox| {
        let publisher = publisher(&bench.mq, "nowhere".to_owned());
        let first = publisher.record(&body()).ordering_key("stuck").await?;
        outbox.fill_copies(&first, records).await?;
        let exhaust = format!("UPDATE {} SET attempts = 10 WHERE id = $1", outbox.table);
        outbox.pool.execute(sqlx::query(AssertSqlSafe(exhaust)).bind(first.id())).await?;
        outbox.vacuum().await?;
        let pairs = measure(outbox).await?;
        let pending = outbox.store.pending_count().await?;
        ensure!(pending == records as u64, "{pending} records wait, not {records}");
        Ok(pairs)
    })
    .await
}

async fn replicas(bench: &Bench) -> Result<Vec<Pair>> {
    let setup = |replicas| Setup { replicas, writer: Writer::SharesStore, percentile: 90 };
    in_postgres(bench, async |outbox| {
        let one = async || reading(bench, outbox, setup(1)).await;
        alternate(bench.rounds, one, async || reading(bench, outbox, setup(3)).await).await
    })
    .await
}

/// Returns a reading whose time per message is the percentile.
async fn reading(bench: &Bench, outbox: &Outbox<Postgres>, setup: Setup) -> Result<Reading> {
    let queue = queue_name();
    bench.mq.declare_queue(&Queue::new(&queue).ordered()).await?;
    let (sender, mut handled) = unbounded_channel();
    let start = |_| Replica::start(bench, &outbox.table, &queue, setup.writer, sender.clone());
    let replicas = try_join_all((0..setup.replicas).map(start)).await?;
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
    let latency = latencies[(bench.messages * setup.percentile).div_ceil(100) - 1];
    Ok(Reading { seconds: latency.as_secs_f64() * bench.messages as f64, cpu_seconds })
}

impl Replica {
    async fn start(
        bench: &Bench,
        table: &str,
        queue: &str,
        writer: Writer,
        handled: UnboundedSender<Handled>,
    ) -> Result<Self> {
        let mq = acemq::connect(&bench.broker).client_name("replica").await?;
        let pool = bench.postgres_pool().await?;
        let store = PostgresOutbox::new(pool.clone()).table(table)?;
        let writer = match writer {
            Writer::SharesStore => store.clone(),
            Writer::OwnStore => PostgresOutbox::new(pool.clone()).table(table)?,
        };
        let relay = OutboxRelay::builder(&mq, store).order(RelayOrder::PerOrderingKey).start();
        let handler = move |message: Message<Bytes>| {
            let sent = handled.send((message.id().to_owned(), Instant::now()));
            ready(sent.map_err(HandlerError::fatal))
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
