//! The connections and helpers that all rows share.

use std::{fmt, time::Duration};

use acemq::{Client, Publisher, Queue, codec::RawBytes};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use sqlx::{MySqlPool, PgPool};
use tokio::time::{Instant, sleep};

use crate::{
    Options,
    pairs::{Reading, timed},
    raw::Raw,
};

/// How long a queue's depth may lag behind its confirms.
const DEPTH_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between queue depth checks.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The broker connections and the row's settings.
pub(crate) struct Bench {
    pub(crate) mq: Client,
    pub(crate) raw: Raw,
    pub(crate) rounds: usize,
    pub(crate) messages: usize,
    pub(crate) broker: String,
    pub(crate) postgres: String,
    mariadb: String,
}

/// The two kinds of queue that applications use.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QueueKind {
    Classic,
    Quorum,
}

impl QueueKind {
    pub(crate) const BOTH: [Self; 2] = [Self::Classic, Self::Quorum];
}

impl fmt::Display for QueueKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Classic => "classic",
            Self::Quorum => "quorum",
        })
    }
}

impl Bench {
    pub(crate) async fn prepare(options: &Options, rounds: u16, messages: usize) -> Result<Self> {
        Ok(Self {
            mq: acemq::connect(&options.broker).client_name("bench").await?,
            raw: Raw::connect(&options.broker).await?,
            rounds: rounds.into(),
            messages,
            broker: options.broker.clone(),
            postgres: options.postgres.clone(),
            mariadb: options.mariadb.clone(),
        })
    }

    pub(crate) async fn close(self) -> Result<()> {
        self.raw.close().await?;
        Ok(self.mq.close().await?)
    }

    pub(crate) async fn postgres_pool(&self) -> Result<PgPool> {
        PgPool::connect(&self.postgres)
            .await
            .context("connect to PostgreSQL; name a database with --postgres")
    }

    pub(crate) async fn mariadb_pool(&self) -> Result<MySqlPool> {
        MySqlPool::connect(&self.mariadb)
            .await
            .context("connect to MariaDB; name a database with --mariadb")
    }

    /// Times publishing all messages to a new queue, and checks that it holds them.
    pub(crate) async fn time_publishing<W>(
        &self,
        mq: &Client,
        kind: QueueKind,
        publish: impl FnOnce(String) -> W,
    ) -> Result<Reading>
    where
        W: Future<Output = Result<()>> + Send + 'static,
    {
        let queue = declare(mq, kind).await?;
        let took = timed(publish(queue.clone())).await?;
        wait_for_depth(mq, &queue, self.messages).await?;
        mq.delete_queue(&queue).await?;
        Ok(took)
    }

    /// Times consuming all messages from a new queue, and checks that it is empty.
    pub(crate) async fn time_consuming<W>(
        &self,
        mq: &Client,
        kind: QueueKind,
        consume: impl FnOnce(String) -> W,
    ) -> Result<Reading>
    where
        W: Future<Output = Result<()>> + Send + 'static,
    {
        let queue = declare(mq, kind).await?;
        send_all(mq.clone(), queue.clone(), self.messages).await?;
        let took = timed(consume(queue.clone())).await?;
        wait_for_depth(mq, &queue, 0).await?;
        mq.delete_queue(&queue).await?;
        Ok(took)
    }
}

/// Declares a new queue, so that earlier readings cannot affect this one.
pub(crate) async fn declare(mq: &Client, kind: QueueKind) -> Result<String> {
    let name = queue_name();
    let queue = Queue::new(&name);
    mq.declare_queue(&match kind {
        QueueKind::Classic => queue.classic(),
        QueueKind::Quorum => queue,
    })
    .await?;
    Ok(name)
}

pub(crate) fn queue_name() -> String {
    format!("acemq-bench-{}", uuid::Uuid::new_v4())
}

/// Checks that a subscription's queue is empty, and deletes all its queues.
pub(crate) async fn delete_subscription(mq: &Client, queue: &str) -> Result<()> {
    wait_for_depth(mq, queue, 0).await?;
    mq.delete_queue(&format!("{queue}.retry.quorum.2m")).await?;
    delete_with_dead_letters(mq, queue).await
}

pub(crate) async fn delete_with_dead_letters(mq: &Client, queue: &str) -> Result<()> {
    for suffix in ["", ".dlq", ".parked"] {
        mq.delete_queue(&format!("{queue}{suffix}")).await?;
    }
    Ok(())
}

/// Returns a unique table name, because the server is shared.
pub(crate) fn table_name() -> String {
    format!("acemq_bench_{}", &uuid::Uuid::new_v4().simple().to_string()[..12])
}

/// Sends `messages` messages with pipelined confirms.
pub(crate) async fn send_all(mq: Client, queue: String, messages: usize) -> Result<()> {
    let bodies = vec![body(); messages];
    let receipts = publisher(&mq, queue).send_all(&bodies).await?;
    let confirmed = receipts.iter().filter(|receipt| receipt.confirmed()).count();
    ensure!(confirmed == messages, "{confirmed} of {messages} messages were confirmed");
    Ok(())
}

/// Creates a publisher of raw bytes to a queue.
pub(crate) fn publisher(mq: &Client, queue: String) -> Publisher<Bytes, RawBytes> {
    mq.publisher::<Bytes>("", queue).codec(RawBytes::default())
}

/// Waits until a queue's depth is exactly `messages`. A quorum queue's count lags its confirms.
pub(crate) async fn wait_for_depth(mq: &Client, queue: &str, messages: usize) -> Result<()> {
    let deadline = Instant::now() + DEPTH_TIMEOUT;
    loop {
        let found = mq.inspect_queue(queue).await?.context("the queue is gone")?.messages;
        if found == messages as u64 {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "queue {queue} holds {found} messages, not {messages}");
        sleep(POLL_INTERVAL).await;
    }
}

/// The body of every message: 256 bytes.
pub(crate) fn body() -> Bytes {
    Bytes::from_static(&[b'.'; 256])
}
