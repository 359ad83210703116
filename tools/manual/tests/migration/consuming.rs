//! Each row of the table on consuming, through a memory alarm and a panic.
//!
//! The queues have no dead-letter exchange. lapin waits out an alarm and settles nothing after a
//! panic, so it loses only the job that its code gives up.

use std::{
    collections::BTreeSet,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use acemq::{
    Client, Consumer, Message, Queue,
    codec::{LenientJson, RawBytes},
    consume::OnFailure,
    fatal,
};
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, eventually};
use tokio::sync::Mutex;

use crate::DEADLINE;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Row {
    Qos,
    Ack,
    Reject,
    FewAttempts,
    Requeue,
    LimitedRequeue,
    NoAck,
    OtherTask,
    LongJob,
    Tag,
    Fanout,
    Data,
    /// The control, which the page warns of.
    Skip,
}

/// In the table's order.
const ROWS: [Row; 12] = [
    Row::Qos,
    Row::Ack,
    Row::Reject,
    Row::FewAttempts,
    Row::Requeue,
    Row::LimitedRequeue,
    Row::NoAck,
    Row::OtherTask,
    Row::LongJob,
    Row::Tag,
    Row::Fanout,
    Row::Data,
];

/// It is in its send during the alarm.
const BLOCKED: u32 = 0;
const PANICS_ONCE: u32 = 1;
const HEALTHY: u32 = 2;
/// The service's own code declines it, every time.
const BAD: u32 = 3;

struct Service {
    row: Row,
    mq: Client,
    calls: [AtomicU32; 4],
    has_failed_to_send: AtomicBool,
    done: Mutex<BTreeSet<u32>>,
}

impl Service {
    /// Declares and fills the row's queue.
    async fn new(row: Row, url: &str) -> Result<Arc<Self>> {
        let mq = match row {
            Row::Tag => acemq::connect(url).client_name("billing").await?,
            Row::LimitedRequeue => acemq::connect(url).blocked_timeout(Duration::MAX).await?,
            _ => acemq::connect(url).await?,
        };
        let queue = format!("{row:?}");
        mq.declare_queue(&Queue::new("results").untyped()).await?;
        mq.declare_queue(&Queue::new(&queue).untyped()).await?;
        let mut publisher = mq.publisher::<Bytes>("", &queue);
        if row == Row::Fanout {
            mq.declare(&acemq::Topology::new().bind(&queue, "amq.fanout", "")).await?;
            publisher = mq.publisher("amq.fanout", "");
        }
        for job in [BLOCKED, PANICS_ONCE, HEALTHY, BAD] {
            let label = if job == HEALTHY { "text/plain" } else { "application/octet-stream" };
            let body = Bytes::from(job.to_string());
            publisher.clone().codec(RawBytes::of_type(label)).send(&body).await?;
        }
        let (calls, has_failed_to_send, done) = Default::default();
        Ok(Arc::new(Self { row, mq, calls, has_failed_to_send, done }))
    }

    async fn start(self: Arc<Self>) -> acemq::Result<Consumer> {
        let on_failure = match self.row {
            Row::Skip => OnFailure::skip(),
            _ => OnFailure::retry_forever(Duration::from_secs(1)),
        };
        let queue = format!("{:?}", self.row);
        if self.row == Row::Data {
            let consumer = self.mq.consumer(queue).reject_failures(on_failure).codec(LenientJson);
            return consumer.with_state(self).start(Self::handle).await;
        }
        let consumer = self.mq.consumer(queue).reject_failures(on_failure);
        let consumer = match self.row {
            Row::Qos | Row::OtherTask => consumer.prefetch(4).concurrency(4),
            Row::LongJob => consumer.handler_timeout(Duration::from_secs(5)),
            _ => consumer,
        };
        consumer.codec(RawBytes::any()).with_state(self).start(Self::handle_bytes).await
    }

    async fn handle_bytes(self: Arc<Self>, message: Message<Bytes>) -> Result<()> {
        let job = serde_json::from_slice(message.body())?;
        self.handle(message.map(|_| job)).await
    }

    async fn handle(self: Arc<Self>, message: Message<u32>) -> Result<()> {
        let (row, job) = (self.row, *message.payload());
        let is_accepted = match row {
            Row::FewAttempts => self.work(job).await? || self.work(job).await?,
            Row::OtherTask => tokio::spawn(async move { self.work(job).await }).await??,
            _ => self.work(job).await?,
        };
        match row {
            _ if is_accepted => Ok(()),
            Row::Ack | Row::NoAck => Ok(()),
            Row::Requeue => bail!("declined"),
            Row::LimitedRequeue if message.attempt() < 2 => bail!("declined"),
            _ => bail!(fatal("declined")),
        }
    }

    /// Returns whether the service's own code accepts the job. An error is a failed send.
    async fn work(&self, job: u32) -> Result<bool> {
        let is_first_call = self.calls[job as usize].fetch_add(1, Relaxed) == 0;
        assert!(!(job == PANICS_ONCE && is_first_call), "a bug in the handler");
        if job == HEALTHY && is_first_call && self.row == Row::LongJob {
            pending::<()>().await;
        }
        let sent = self.mq.send_to_queue("results", &job).await;
        sent.inspect_err(|_| self.has_failed_to_send.store(true, Relaxed))?;
        if job != BAD {
            self.done.lock().await.insert(job);
        }
        Ok(job != BAD)
    }

    async fn check(&self, consumer: Consumer) -> Result<()> {
        let row = self.row;
        let kept = u64::from(row == Row::Requeue);
        eventually(&format!("{row:?} has settled its jobs"), DEADLINE, async || {
            let counters = consumer.counters();
            counters.acknowledged + counters.dead_lettered + counters.rejected >= 4 - kept
        })
        .await;
        consumer.close().await?;
        crate::holds(&self.mq, &format!("{row:?}"), kept).await;
        let done = self.done.lock().await.clone();
        match row {
            Row::Skip => ensure!(!done.contains(&BLOCKED) && !done.contains(&PANICS_ONCE)),
            _ => ensure!(done == [BLOCKED, PANICS_ONCE, HEALTHY].into(), "{row:?}: {done:?}"),
        }
        if row == Row::LimitedRequeue {
            ensure!(!self.has_failed_to_send.load(Relaxed), "the alarm has used an attempt");
            ensure!(self.calls[BAD as usize].load(Relaxed) == 2);
        }
        Ok(self.mq.close().await?)
    }
}

// promise: RT-10
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn no_row_discards_message_in_alarm_or_panic() -> Result<()> {
    let options = BrokerOptions { version: BrokerVersion::V4, ..BrokerOptions::default() };
    let broker = OwnBroker::start_with(options).await;
    let mut services = Vec::new();
    for row in ROWS.into_iter().chain([Row::Skip]) {
        services.push(Service::new(row, &broker.url()).await?);
    }
    broker.ctl(&["set_vm_memory_high_watermark", "absolute", "1MB"]).await;
    let alarms = async || broker.ctl(&["eval", "rabbit_alarm:get_alarms()."]).await;
    eventually("the alarm is raised", DEADLINE, async || alarms().await.contains("memory")).await;
    let mut consumers = Vec::new();
    for service in &services {
        consumers.push(Arc::clone(service).start().await?);
    }

    // The sends of these two rows keep waiting, or are cancelled first.
    let times_out = |it: &&Arc<Service>| !matches!(it.row, Row::LimitedRequeue | Row::LongJob);
    eventually("the sends have timed out", 4 * DEADLINE, async || {
        services.iter().filter(times_out).all(|it| it.has_failed_to_send.load(Relaxed))
    })
    .await;
    broker.ctl(&["set_vm_memory_high_watermark", "0.6"]).await;

    for (service, consumer) in services.iter().zip(consumers) {
        service.check(consumer).await?;
    }
    Ok(())
}
