//! The queue and tables of one sample: setup, verification and cleanup.

use std::time::Duration;

use acemq::Queue;
use anyhow::{Context as _, Result, ensure};
use contest::{Job, Kind};
use lapin::{BasicProperties, options::BasicGetOptions};
use tokio::time::{Instant, sleep};

use super::{tables::Tables, with_lapin};
use crate::{
    bench::{Bench, body, wait_for_depth},
    raw::{Content, PERSISTENT},
};

const RETRY_MILLIS: u64 = 10;
/// The suffixes of the libraries' delay and dead-letter queues.
const SIDE_QUEUES: [&str; 6] =
    ["retry", "retry.1", "retry.2", "retry.quorum.10ms", "dlq", "parked"];
/// The number of confirms in flight while a queue is filled.
const FILL_WINDOW: u16 = 1_000;
/// The polling interval, and how long a count may go without progress.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Fixture<'a> {
    bench: &'a Bench,
    content: Content,
    tables: Option<Tables>,
    pub(super) job: Job,
}

impl<'a> Fixture<'a> {
    pub(super) async fn create(
        bench: &'a Bench,
        kind: Kind,
        window: u16,
        content: Content,
    ) -> Result<Self> {
        let name = format!("acemq_bench_{}", uuid::Uuid::new_v4().simple());
        let (mut tables, mut queue) = (None, Queue::new(&name));
        if has_effects(kind) || matches!(kind, Kind::Add | Kind::Relay) {
            tables = Some(Tables::create(&bench.postgres, &name, content).await?);
        }
        match &tables {
            Some(tables) if has_effects(kind) => tables.create_effects().await?,
            _ => queue = queue.classic(),
        }
        bench.mq.declare_queue(&queue).await?;
        let job = Job {
            kind,
            broker: bench.broker.clone(),
            postgres: tables.as_ref().map(|tables| tables.url.clone()).unwrap_or_default(),
            queue: name,
            body: format!("\"{}\"", ".".repeat(body().len() - 2)),
            messages: bench.messages,
            window,
            retry_millis: RETRY_MILLIS,
        };
        Ok(Self { bench, content, tables, job })
    }

    pub(super) async fn fill(&self) -> Result<()> {
        match (self.job.kind, &self.tables) {
            (Kind::Consume | Kind::Retry, _) => {
                let job = Job { window: FILL_WINDOW, ..self.job.clone() };
                with_lapin::publish_all(&self.bench.raw.publishing, &job, self.content).await
            }
            (Kind::Relay, Some(tables)) => tables.fill(&self.bench.mq, &self.job).await,
            _ => Ok(()),
        }
    }

    /// This wait is timed too: a relay has only been started, effects follow their orders, and a
    /// publisher without confirms finishes before the broker does.
    pub(super) async fn wait_until_delivered(&self) -> Result<()> {
        if let Some(tables) = self.effects() {
            let missing =
                async || Ok((self.job.messages as u64).saturating_sub(tables.effects().await?));
            return wait_for_zero("orders have no effect", missing).await;
        }
        if !self.publishes() {
            return Ok(());
        }
        wait_for_zero("messages never reached the queue", async || {
            let queue = self.bench.mq.inspect_queue(&self.job.queue).await?;
            let arrived = queue.context("the queue is gone")?.messages;
            Ok((self.job.messages as u64).saturating_sub(arrived))
        })
        .await?;
        let Some(tables) = &self.tables else { return Ok(()) };
        wait_for_zero("records stay in the outbox", async || tables.pending().await).await
    }

    /// Verifies a closed contestant's work. If it published, returns the names of a message's
    /// properties and headers.
    pub(super) async fn verify(&self) -> Result<Option<String>> {
        let (mq, job) = (&self.bench.mq, &self.job);
        if let (Kind::Add, Some(tables)) = (job.kind, &self.tables) {
            let found = [tables.orders().await?, tables.pending().await?];
            ensure!(found == [job.messages as u64; 2], "orders and records are {found:?}");
        }
        if let Some(tables) = self.effects() {
            tables.verify_effects(job.messages).await?;
        }
        if self.publishes() {
            wait_for_depth(mq, &job.queue, job.messages).await?;
            return self.sample().await.map(Some);
        }
        // Unacknowledged messages become visible only after their consumer closes.
        wait_for_zero("consumers stay", async || {
            Ok(mq.inspect_queue(&job.queue).await?.context("the queue is gone")?.consumers.into())
        })
        .await?;
        for queue in self.queues() {
            let left = mq.inspect_queue(&queue).await?.map_or(0, |queue| queue.messages);
            ensure!(left == 0, "{left} of {} messages are still in the broker", job.messages);
        }
        Ok(None)
    }

    /// The p50 and p99 in milliseconds, if the job measures latency.
    pub(super) async fn latency(&self) -> Result<Option<[f64; 2]>> {
        match (self.job.kind, &self.tables) {
            (Kind::Latency, Some(tables)) => tables.latency().await.map(Some),
            _ => Ok(None),
        }
    }

    pub(super) async fn remove(self) -> Result<()> {
        for queue in self.queues() {
            self.bench.mq.delete_queue(&queue).await?;
        }
        let Some(tables) = self.tables else { return Ok(()) };
        tables.remove().await
    }

    /// The tables, if the job has effects.
    fn effects(&self) -> Option<&Tables> {
        self.tables.as_ref().filter(|_| has_effects(self.job.kind))
    }

    fn publishes(&self) -> bool {
        matches!(self.job.kind, Kind::Publish | Kind::Relay)
    }

    fn queues(&self) -> Vec<String> {
        let Job { kind, queue, .. } = &self.job;
        let sides = SIDE_QUEUES.iter().filter(|_| *kind == Kind::Retry);
        sides.map(|side| format!("{queue}.{side}")).chain([queue.clone()]).collect()
    }

    async fn sample(&self) -> Result<String> {
        let (queue, options) = (self.job.queue.as_str().into(), BasicGetOptions { no_ack: true });
        let message = self.bench.raw.publishing.basic_get(queue, options).await?;
        let message = message.context("the queue is empty")?.delivery;
        ensure!(message.data == self.job.body.as_bytes(), "a message has another body");
        ensure!(*message.properties.delivery_mode() == Some(PERSISTENT), "a message is transient");
        names(&message.properties)
    }
}

fn has_effects(kind: Kind) -> bool {
    matches!(kind, Kind::ExactlyOnce | Kind::Latency)
}

/// Waits for a count to reach zero. Fails if it stops falling.
async fn wait_for_zero(otherwise: &str, count: impl AsyncFn() -> Result<u64>) -> Result<()> {
    let (mut lowest, mut last_progress) = (u64::MAX, Instant::now());
    loop {
        match count().await? {
            0 => return Ok(()),
            left if left < lowest => (lowest, last_progress) = (left, Instant::now()),
            left => ensure!(last_progress.elapsed() < STALL_TIMEOUT, "{left} {otherwise}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The properties that are set, and then the headers.
fn names(properties: &BasicProperties) -> Result<String> {
    let all = serde_json::to_value(properties)?;
    let all = all.as_object().context("properties are no structure")?;
    let set = all.iter().filter(|(name, value)| *name != "headers" && !value.is_null());
    let headers = properties.headers().iter().flat_map(|headers| headers.inner().keys());
    let names = set.map(|(name, _)| name.replace('_', " "));
    Ok(names.chain(headers.map(|name| format!("`{name}`"))).collect::<Vec<_>>().join(", "))
}
