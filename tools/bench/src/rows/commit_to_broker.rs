//! The latency from an outbox commit to the consumer.

use std::{
    cell::RefCell,
    collections::HashMap,
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use acemq::{OutboxRelay, Publisher, codec::RawBytes, outbox::RelayOrder};
use acemq_sql::{SqlDatabase, SqlOutbox};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures_util::StreamExt as _;
use lapin::{
    Channel,
    options::{BasicCancelOptions, BasicConsumeOptions},
    types::FieldTable,
};
use sqlx::{Executor, PgPool, Pool, Postgres, postgres::PgListener};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use super::relay::baseline;
use crate::{
    bench::{Bench, QueueKind::Classic, body, declare, publisher, wait_for_depth},
    figures::{Figure, figure},
    finding::{Comparison, Finding, Measure},
    outbox::{self, Outbox},
    pairs::{Reading, Side, alternate_sides, timed_with_output},
    row::Row,
};

const NOTIFY: &str = "median latency from a record's commit to its delivery, at 200 records a \
    second, with a relay woken by `NOTIFY`, against the baseline of `relay/defaults/by-hand` woken the same \
    way; CPU time includes the writer and the consumer";
const WAKE: &str =
    "as `relay/notify`, with relays that the writer wakes inside the process after its commit";
const POLL: &str = "latency from a record's commit to its delivery, at 200 records a second, with a \
    default relay that gets no signal, as in a process of its own";

const POLL_MEDIAN: Figure = figure("p50", "ms", Some(50.0));
const QUANTILES: [(f64, Figure); 2] =
    [(0.50, figure("p50", "ms", Some(5.0))), (0.99, figure("p99", "ms", Some(20.0)))];

const COMMIT_INTERVAL: Duration = Duration::from_millis(5);
const WARM_UP: usize = 20;

/// The signal that notifies a relay of a new record.
#[derive(Clone, Copy, PartialEq)]
enum Signal {
    Notify,
    Wake,
}

/// The seconds that each record took, in ascending order.
struct Latencies(Vec<f64>);

impl Latencies {
    fn quantile(&self, share: f64) -> f64 {
        self.0[((self.0.len() - 1) as f64 * share) as usize]
    }
}

pub(super) fn rows() -> Vec<Row> {
    vec![
        Row::new("relay/notify", NOTIFY, async |bench| run(bench, Signal::Notify).await)
            .rounds(17)
            .messages(250),
        Row::new("relay/wake", WAKE, async |bench| run(bench, Signal::Wake).await)
            .rounds(17)
            .messages(250),
        Row::new("relay/poll/postgres", POLL, async |bench| {
            polling(bench, bench.postgres_pool().await?).await
        })
        .messages(250),
        Row::new("relay/poll/mariadb", POLL, async |bench| {
            polling(bench, bench.mariadb_pool().await?).await
        })
        .messages(250),
    ]
}

async fn polling<DB: SqlDatabase>(bench: &Bench, pool: Pool<DB>) -> Result<Vec<Finding>>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    outbox::in_database(pool, async |outbox| {
        let relay = OutboxRelay::builder(&bench.mq, outbox.reopen()?).start();
        let mut medians = Vec::new();
        for _ in 0..bench.rounds {
            let (_, took) =
                reading(bench, outbox.pool.clone(), outbox.store.clone(), || ()).await?;
            medians.push(took.quantile(0.5) * 1e3);
        }
        relay.close().await?;
        Ok(vec![POLL_MEDIAN.of(medians)?])
    })
    .await
}

async fn run(bench: &Bench, signal: Signal) -> Result<Vec<Finding>> {
    let ours = RefCell::new(Vec::new());
    let pairs = alternate_sides(bench.rounds, async |side| {
        let (took, latencies) = outbox::in_postgres(bench, async |outbox| match side {
            Side::Acemq => with_acemq(bench, outbox, signal).await,
            Side::Reference => with_reference(bench, outbox, signal).await,
        })
        .await?;
        let seconds = latencies.quantile(0.5) * bench.messages as f64;
        if side == Side::Acemq {
            ours.borrow_mut().push(latencies);
        }
        Ok(Reading { seconds, ..took })
    })
    .await?;
    let comparison = Comparison::of(Measure::Time { at_most: None }, bench.messages, pairs)?;
    // The first round is a warm-up.
    let ours = ours.into_inner().split_off(1);
    let figures = QUANTILES
        .map(|(share, figure)| figure.of(ours.iter().map(|it| it.quantile(share) * 1e3).collect()));
    [Ok(Finding::Comparison(comparison))].into_iter().chain(figures).collect()
}

async fn with_acemq(
    bench: &Bench,
    outbox: &Outbox<Postgres>,
    signal: Signal,
) -> Result<(Reading, Latencies)> {
    let (relayed, added) = match signal {
        Signal::Notify => (outbox.reopen()?.notify(true), outbox.reopen()?.notify(true)),
        Signal::Wake => (outbox.store.clone(), outbox.store.clone()),
    };
    let relay = OutboxRelay::builder(&bench.mq, relayed).start();
    let took = reading(bench, outbox.pool.clone(), added.clone(), move || added.wake()).await;
    relay.close().await?;
    took
}

async fn with_reference(
    bench: &Bench,
    outbox: &Outbox<Postgres>,
    signal: Signal,
) -> Result<(Reading, Latencies)> {
    let (pool, table, woken) = (outbox.pool.clone(), outbox.table.clone(), Arc::new(Notify::new()));
    let mut listener = None;
    if signal == Signal::Notify {
        listener
            .insert(PgListener::connect(&bench.postgres).await?)
            .listen(&format!("{table}@"))
            .await?;
    }
    let added = outbox.reopen()?.notify(listener.is_some());
    let channel = Arc::clone(&bench.raw.publishing);
    let mut relay = JoinSet::from_iter([baseline_relay(
        channel,
        pool.clone(),
        table,
        listener,
        Arc::clone(&woken),
    )]);
    tokio::select! {
        took = reading(bench, pool, added, move || woken.notify_one()) => took,
        Some(ended) = relay.join_next() => match ended?? {},
    }
}

async fn baseline_relay(
    channel: Arc<Channel>,
    pool: PgPool,
    table: String,
    mut listener: Option<PgListener>,
    woken: Arc<Notify>,
) -> Result<Infallible> {
    loop {
        match &mut listener {
            Some(listener) => drop(listener.recv().await?),
            None => woken.notified().await,
        }
        baseline::drain(&channel, &pool, &table, RelayOrder::Relaxed).await?;
    }
}

async fn reading<DB: SqlDatabase>(
    bench: &Bench,
    pool: Pool<DB>,
    added: SqlOutbox<DB>,
    wake: impl Fn() + Send + Sync + 'static,
) -> Result<(Reading, Latencies)> {
    let queue = declare(&bench.mq, Classic).await?;
    let channel = bench.raw.consuming().await?;
    let options = BasicConsumeOptions { no_ack: true, ..BasicConsumeOptions::default() };
    let mut consumer = channel
        .basic_consume(queue.as_str().into(), "".into(), options, FieldTable::default())
        .await?;
    let writer = Writer { publisher: publisher(&bench.mq, queue.clone()), pool, added, wake };
    // Until the relay has opened its connections and listens.
    for _ in 0..WARM_UP {
        writer.commit().await?;
        consumer.next().await.context("the consumer ended")??;
    }
    let messages = bench.messages;
    let arrived = tokio::spawn(async move {
        let mut arrived = HashMap::with_capacity(messages);
        for _ in 0..messages {
            let delivery = consumer.next().await.context("the consumer ended")??;
            let id = delivery.properties.message_id().as_ref().context("no id")?;
            ensure!(
                arrived.insert(id.to_string(), Instant::now()).is_none(),
                "{id} was delivered twice"
            );
        }
        Ok((arrived, consumer))
    });
    let (took, (committed, (arrived, consumer))) = timed_with_output(async move {
        let (mut ticks, mut committed) = (interval(COMMIT_INTERVAL), Vec::with_capacity(messages));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for _ in 0..messages {
            ticks.tick().await;
            committed.push(writer.commit().await?);
        }
        Ok((committed, arrived.await??))
    })
    .await?;
    // Dropping the consumer would cancel it in the background, racing with the close.
    channel.basic_cancel(consumer.tag(), BasicCancelOptions::default()).await?;
    channel.close(200, "OK".into()).await?;
    wait_for_depth(&bench.mq, &queue, 0).await?;
    bench.mq.delete_queue(&queue).await?;
    let latency = |(id, at)| Some(arrived.get(&id)?.saturating_duration_since(at).as_secs_f64());
    let latencies: Option<Vec<_>> = committed.into_iter().map(latency).collect();
    let mut latencies = latencies.context("a record did not arrive")?;
    latencies.sort_by(f64::total_cmp);
    Ok((took, Latencies(latencies)))
}

/// The application's side.
struct Writer<DB: SqlDatabase, W> {
    publisher: Publisher<Bytes, RawBytes>,
    pool: Pool<DB>,
    added: SqlOutbox<DB>,
    wake: W,
}

impl<DB: SqlDatabase, W: Fn()> Writer<DB, W> {
    /// Commits a record and returns its id and commit time.
    async fn commit(&self) -> Result<(String, Instant)> {
        let record = self.publisher.record(&body()).await?;
        let mut transaction = self.pool.begin().await?;
        self.added.add(&mut transaction, &record).await?;
        transaction.commit().await?;
        let committed = Instant::now();
        (self.wake)();
        Ok((record.id().to_owned(), committed))
    }
}
