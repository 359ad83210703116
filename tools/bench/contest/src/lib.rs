//! What the benchmark and the processes that it compares say to each other.
//!
//! `tools/peers/README.md` describes the protocol; this is a contestant's side of it.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use anyhow::{Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, SetOnce},
    task::spawn_blocking,
};

/// The application's own statement in the transaction of [`Kind::Add`].
pub const PLACE_ORDER: &str = "INSERT INTO orders (item) VALUES ('a book')";

/// What a contestant is asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Publish to the queue.
    Publish,
    /// Consume the queue.
    Consume,
    /// Send requests to the queue, and answer them.
    Request,
    /// Consume the queue, failing once for each message.
    Retry,
    /// Commit orders, each with a record in the outbox.
    Add,
    /// Publish the records of the outbox to the queue.
    Relay,
}

/// The work of one reading.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Job {
    /// What to do.
    pub kind: Kind,
    /// The URL of the broker.
    pub broker: String,
    /// The URL of the database, with the job's tables in its search path.
    pub postgres: String,
    /// A durable classic queue that exists.
    pub queue: String,
    /// The body of every message: a string in JSON, since some libraries send nothing but JSON.
    pub body: String,
    /// How many messages there are.
    pub messages: usize,
    /// How many may be under way: unconfirmed, prefetched or in one batch.
    pub window: u16,
    /// How long a message that failed waits in the broker.
    pub retry_millis: u64,
}

impl Job {
    /// Does something once for each message, with a window's worth under way.
    pub async fn for_each_message<F>(&self, send: impl Fn() -> F) -> Result<()>
    where
        F: Future<Output = Result<()>>,
    {
        let sends = stream::repeat_with(send).take(self.messages);
        sends.buffer_unordered(self.window.into()).try_collect().await
    }

    /// The value that a library which encodes as JSON makes the body of.
    pub fn text(&self) -> Result<String> {
        Ok(serde_json::from_str(&self.body)?)
    }

    /// The handler of this job.
    pub fn tally(&self) -> Arc<Tally> {
        let failures = if self.kind == Kind::Retry { self.messages } else { 0 };
        Arc::new(Tally { failures, last: failures + self.messages, ..Tally::default() })
    }
}

/// What every handler does: it counts.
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
    /// Counts a delivery, once the clock runs, and says whether its handler succeeds.
    ///
    /// Not every library tells a handler the attempt. Retries queue up behind all first attempts,
    /// so it is the first calls that fail.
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

    /// Has a consumer measured from its first delivery to its last: some libraries connect,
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

/// Does jobs until the input ends, each in a task, as an application would.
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

async fn exchange(said: &str, expected: &str) -> Result<()> {
    println!("{said}");
    let heard = read_line().await?;
    ensure!(heard.as_deref() == Some(expected), "expected {expected:?}, read {heard:?}");
    Ok(())
}

async fn read_line() -> Result<Option<String>> {
    Ok(spawn_blocking(|| io::stdin().lines().next().transpose()).await??)
}
