//! The protocol between the benchmark and the processes that it compares.
//!
//! `tools/peers/README.md` describes the protocol; this is a contestant's side of it.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, SetOnce},
    task::spawn_blocking,
    time::{MissedTickBehavior, interval},
};

/// The application's own statement in the transaction of [`Kind::Add`].
pub const PLACE_ORDER: &str = "INSERT INTO orders (item) VALUES ('a book')";
/// The first statement of a transaction of [`Kind::ExactlyOnce`] or [`Kind::Latency`].
pub const PLACE_ORDER_RETURNING_ID: &str =
    "INSERT INTO orders (item) VALUES ('a book') RETURNING id";
/// The effect of an order's event. It has no unique key, so a duplicate would be visible.
pub const APPLY_EFFECT: &str = "INSERT INTO effects (order_id) VALUES ($1)";
/// The size of the pool that the writers and handlers of those jobs share.
pub const CONNECTIONS: u32 = 20;
/// The number of concurrent handlers in those jobs, where the contestants have the same.
pub const HANDLERS: usize = 8;

/// The interval between the orders of [`Kind::Latency`].
const ORDER_INTERVAL: Duration = Duration::from_millis(5);

/// The kind of job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Publish to the queue.
    Publish,
    /// Consume the queue.
    Consume,
    /// Send requests to the queue and reply to them.
    Request,
    /// Consume the queue, failing once for each message.
    Retry,
    /// Commit orders, each with a record in the outbox.
    Add,
    /// Publish the records of the outbox to the queue.
    Relay,
    /// Commit orders, each with an event, and apply each event's effect exactly once.
    ExactlyOnce,
    /// The same at 200 orders a second.
    Latency,
}

/// The workload of one reading.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Job {
    /// The kind of job.
    pub kind: Kind,
    /// The URL of the broker.
    pub broker: String,
    /// The URL of the database, with the job's tables in its search path.
    pub postgres: String,
    /// An existing durable queue.
    pub queue: String,
    /// The body of every message. It is a JSON string, because some libraries send only JSON.
    pub body: String,
    /// The number of messages.
    pub messages: usize,
    /// The number of messages in flight: unconfirmed, uncommitted, prefetched or in one batch.
    pub window: u16,
    /// The retry delay in the broker.
    pub retry_millis: u64,
}

impl Job {
    /// Calls `send` once per message, with up to `window` calls in flight.
    pub async fn for_each_message<F>(&self, send: impl Fn() -> F) -> Result<()>
    where
        F: Future<Output = Result<()>>,
    {
        let sends = stream::repeat_with(send).take(self.messages);
        sends.buffer_unordered(self.window.into()).try_collect().await
    }

    /// Like [`for_each_message`](Self::for_each_message), but paced for [`Kind::Latency`].
    pub async fn for_each_order<F>(&self, place: impl Fn() -> F) -> Result<()>
    where
        F: Future<Output = Result<()>>,
    {
        if self.kind != Kind::Latency {
            return self.for_each_message(place).await;
        }
        let mut ticks = interval(ORDER_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for _ in 0..self.messages {
            ticks.tick().await;
            place().await?;
        }
        Ok(())
    }

    /// The string whose JSON encoding is the body.
    pub fn text(&self) -> Result<String> {
        Ok(serde_json::from_str(&self.body)?)
    }

    /// Creates the counter for this job's handlers.
    pub fn tally(&self) -> Arc<Tally> {
        let failures = if self.kind == Kind::Retry { self.messages } else { 0 };
        Arc::new(Tally { failures, last: failures + self.messages, ..Tally::default() })
    }
}

/// Counts handler calls.
#[derive(Debug, Default)]
pub struct Tally {
    calls: AtomicUsize,
    failures: usize,
    last: usize,
    delivered: Notify,
    started: SetOnce<()>,
    complete: Notify,
}

impl Tally {
    /// Waits for the measurement to start, counts a delivery and returns whether it should succeed.
    ///
    /// Not every library passes the attempt number to handlers. Retries queue behind all first
    /// attempts, so the first calls are the ones that fail.
    pub async fn handle(&self) -> bool {
        if !self.started.initialized() {
            self.delivered.notify_one();
            self.started.wait().await;
        }
        let call = self.calls.fetch_add(1, Ordering::Relaxed) + 1;
        if call == self.last {
            self.complete.notify_one();
        }
        call > self.failures
    }

    /// Measures a consumer from its first delivery to its last, because some libraries connect,
    /// declare and subscribe in one call.
    pub async fn measure(&self) -> Result<()> {
        self.delivered.notified().await;
        measured(async {
            self.started.set(())?;
            self.complete.notified().await;
            Ok(())
        })
        .await
    }
}

/// Runs each job in a task, as an application would, until standard input is closed.
pub async fn serve<F>(work: impl Fn(Job) -> F) -> Result<()>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    while let Some(job) = read_line().await? {
        tokio::spawn(work(serde_json::from_str(&job)?)).await??;
        println!("closed");
    }
    Ok(())
}

/// Marks the part of a job that is measured.
pub async fn measured<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    exchange("ready", "go").await?;
    let outcome = work.await?;
    exchange("done", "close").await?;
    Ok(outcome)
}

async fn exchange(status: &str, expected: &str) -> Result<()> {
    println!("{status}");
    let command = read_line().await?;
    ensure!(command.as_deref() == Some(expected), "expected {expected:?}, read {command:?}");
    Ok(())
}

async fn read_line() -> Result<Option<String>> {
    Ok(spawn_blocking(|| io::stdin().lines().next().transpose()).await??)
}
