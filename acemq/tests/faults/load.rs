//! A workload of publishers and consumers, recorded in a ledger.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use acemq::{
    Client, Connect, Consumer, ErrorKind, HandlerError, Message, consume::ConsumerState,
    idempotency::MemoryIdempotencyStore, publish::SendMessage,
};
use testkit::{OwnBroker, eventually};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use crate::{
    ledger::{Ledger, Told},
    line::Connections,
    node::{SOON, retries},
    totals::Totals,
};

/// How often each publisher of single messages sends one.
const PACE: Duration = Duration::from_millis(5);
/// The batch size. Batches are paced to the same message rate as single publishes.
const BATCH: usize = 20;
/// One in this many messages fails its first attempt.
const FAILS: usize = 10;
/// Short, so that a publish on a dead connection fails soon.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

/// So short that some messages outlast an alarm and others do not.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(2);

/// Three publishers per publishing URL, and one idempotent consumer per consuming URL.
pub(crate) struct Load {
    ledger: Ledger,
    stop: Arc<AtomicBool>,
    publishers: JoinSet<()>,
    /// The number of confirmed messages per publisher.
    confirmed: Vec<Arc<AtomicU64>>,
    publishing: Vec<Connections>,
    consuming: Vec<(Connections, Consumer)>,
}

/// A client with short timeouts.
pub(crate) fn impatient(url: &str) -> Connect {
    acemq::connect(url)
        .confirm_timeout(CONFIRM_TIMEOUT)
        .connect_timeout(CONFIRM_TIMEOUT)
        .blocked_timeout(BLOCKED_TIMEOUT)
        .drain_timeout(SOON)
}

impl Load {
    /// Starts publishing to a queue and consuming it.
    pub(crate) async fn start(queue: &str, publishing: &[String], consuming: &[String]) -> Self {
        let mut load = Self {
            ledger: Ledger::default(),
            stop: Arc::default(),
            publishers: JoinSet::new(),
            confirmed: Vec::new(),
            publishing: Vec::new(),
            consuming: Vec::new(),
        };
        let store = MemoryIdempotencyStore::new().capacity(10_000_000);
        for url in consuming {
            let client = impatient(url).await.unwrap();
            let consumer = load.consume(&client, queue, store.clone()).await;
            load.consuming.push((Connections::of(&client), consumer));
        }
        for (number, url) in publishing.iter().enumerate() {
            let client = impatient(url).await.unwrap();
            load.publish(&client, queue, number);
            load.publishing.push(Connections::of(&client));
        }
        load
    }

    async fn consume(
        &self,
        client: &Client,
        queue: &str,
        store: MemoryIdempotencyStore,
    ) -> Consumer {
        let ledger = self.ledger.clone();
        let handler = move |message: Message<String>| {
            let ledger = ledger.clone();
            async move {
                let key = message.payload().split(' ').next().unwrap_or_default();
                ledger.handled(key, message.redelivered());
                // About as long as a small SQL statement, so that faults hit running handlers.
                tokio::time::sleep(Duration::from_millis(1)).await;
                let number = key.rsplit('-').next().and_then(|number| number.parse::<usize>().ok());
                if message.attempt() == 1 && number.is_some_and(|number| number % FAILS == 0) {
                    ledger.failed(key);
                    return Err(HandlerError::from("on purpose"));
                }
                ledger.effect(key);
                Ok(())
            }
        };
        client
            .consumer::<String>(queue)
            .prefetch(20)
            .concurrency(4)
            .retry(retries())
            .in_progress_wait(Duration::from_millis(100))
            .idempotent(store)
            .start(handler)
            .await
            .unwrap()
    }

    fn publish(&mut self, client: &Client, queue: &str, number: usize) {
        for kind in [Kind::Once, Kind::UntilConfirmed, Kind::Batches] {
            let confirmed = Arc::default();
            self.confirmed.push(Arc::clone(&confirmed));
            let publisher = Publisher {
                client: client.clone(),
                queue: queue.to_owned(),
                name: format!("{kind:?}-{number}"),
                ledger: self.ledger.clone(),
                stop: Arc::clone(&self.stop),
                confirmed,
            };
            self.publishers.spawn(publisher.run(kind));
        }
    }

    /// The connections of the n-th client; those that publish come first.
    pub(crate) fn nth(&self, number: usize) -> &Connections {
        self.connections().nth(number).unwrap()
    }

    fn connections(&self) -> impl Iterator<Item = &Connections> {
        self.publishing.iter().chain(self.consuming.iter().map(|(connections, _)| connections))
    }

    /// How many messages may or may not have been published.
    pub(crate) fn ambiguous(&self) -> usize {
        self.ledger.accounts().values().filter(|account| account.told == Told::Ambiguous).count()
    }

    /// Resets the record of connection state changes.
    pub(crate) fn watch(&self) {
        self.connections().for_each(Connections::watch);
    }

    /// Waits until every connection has been lost since it was last watched or opened.
    pub(crate) async fn is_lost(&self) {
        for connections in self.connections() {
            connections.are_lost().await;
        }
    }

    /// Whether the state of any connection has changed since they were watched.
    pub(crate) async fn was_lost(&self) -> bool {
        for connections in self.connections() {
            if connections.have_changed().await {
                return true;
            }
        }
        false
    }

    /// Waits until every connection is up, every publisher has a confirm for a publish started
    /// after this call, and every consumer is receiving and has acknowledged a message.
    pub(crate) async fn flows(&self) {
        let read = |count: &Arc<AtomicU64>| count.load(Ordering::Relaxed);
        let confirmed: Vec<u64> = self.confirmed.iter().map(read).collect();
        let acknowledged = |(_, consumer): &(_, Consumer)| consumer.counters().acknowledged;
        let handled: Vec<u64> = self.consuming.iter().map(acknowledged).collect();
        let flows = || {
            // A publisher's first confirm may belong to an earlier publish.
            let confirms =
                self.confirmed.iter().zip(&confirmed).all(|(now, before)| read(now) >= before + 2);
            let handles = self.consuming.iter().zip(&handled).all(|(consumer, before)| {
                acknowledged(consumer) > *before && consumer.1.state() == ConsumerState::Receiving
            });
            confirms && handles && self.connections().all(Connections::are_up)
        };
        eventually("everything is published and received again", SOON, async || flows()).await;
    }

    /// Stops the publishers, waits until the queues are drained, closes the clients and checks the
    /// ledger.
    ///
    /// # Panics
    /// If the ledger is inconsistent, a queue is not empty, or a consumer is not
    /// receiving.
    pub(crate) async fn end(mut self, broker: &(impl Remains + ?Sized)) -> Totals {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.publishers.join_next().await {
            ended.unwrap();
        }
        let queue = self.consuming[0].1.queue().to_owned();
        let in_flight = || -> u64 {
            self.consuming.iter().map(|(_, consumer)| consumer.counters().in_flight).sum()
        };
        // On a busy machine the publishers leave a backlog, so the deadline applies to each step.
        while let before @ 1.. = self.ledger.outstanding() {
            eventually("the backlog shrinks", SOON, async || self.ledger.outstanding() < before)
                .await;
        }
        eventually("every confirmed message is handled", SOON, async || {
            self.ledger.outstanding() == 0 && in_flight() == 0
        })
        .await;
        eventually("no queue has a message", SOON, async || {
            let remains = broker.remains(&queue).await;
            println!("queues with messages: {remains:?}");
            remains.is_empty() && in_flight() == 0
        })
        .await;
        let mut duplicates = 0;
        for (_, consumer) in &self.consuming {
            assert_eq!(consumer.state(), ConsumerState::Receiving);
            duplicates += consumer.counters().duplicates;
        }
        for connections in self.connections() {
            connections.client().close().await.unwrap();
        }
        let remains = broker.remains(&queue).await;
        assert!(remains.is_empty(), "the consumers gave back what they had settled: {remains:?}");
        let totals = self.ledger.close().unwrap_or_else(|broken| panic!("{broken}"));
        println!("{totals}, {duplicates} duplicates recognised");
        totals
    }
}

/// Prints the state of each participant after a timeout.
impl Drop for Load {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("confirmed by each publisher: {:?}", self.confirmed);
            for client in self.connections().map(Connections::client) {
                println!("{:?}, {:?}", client.publishing().current(), client.consuming().current());
            }
            for (_, consumer) in &self.consuming {
                println!("{:?}, {:?}", consumer.state(), consumer.counters());
            }
        }
    }
}

/// Reports the messages left in a queue and its auxiliary queues.
pub(crate) trait Remains {
    /// The queues that are not empty.
    async fn remains(&self, queue: &str) -> Vec<String>;
}

/// A shared broker, by URL. It reports only ready messages.
impl Remains for str {
    async fn remains(&self, queue: &str) -> Vec<String> {
        let mq = acemq::connect(self).await.unwrap();
        let mut remains = Vec::new();
        for suffix in ["", ".dlq", ".parked"] {
            let queue = format!("{queue}{suffix}");
            let info = mq.inspect_queue(&queue).await.unwrap();
            if let Some(info) = info.filter(|info| info.messages > 0) {
                remains.push(format!("{queue} {}", info.messages));
            }
        }
        mq.close().await.unwrap();
        remains
    }
}

/// A private node. It reports ready and unacknowledged messages in all its queues.
impl Remains for OwnBroker {
    async fn remains(&self, queue: &str) -> Vec<String> {
        // The node's statistics for a quorum queue lag by seconds, but AMQP's count does not.
        let remains = self.url().remains(queue).await;
        if !remains.is_empty() {
            return remains;
        }
        let queues = self.ctl(&["list_queues", "--no-table-headers", "name", "messages"]).await;
        let is_empty = |line: &&str| line.split_whitespace().nth(1) == Some("0");
        queues.lines().filter(|line| !is_empty(line)).map(str::to_owned).collect()
    }
}

/// A publisher's strategy.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// Sends each message once, regardless of the result.
    Once,
    /// Resends each message with the same id until it is confirmed.
    UntilConfirmed,
    /// Sends batches.
    Batches,
}

struct Publisher {
    client: Client,
    queue: String,
    name: String,
    ledger: Ledger,
    stop: Arc<AtomicBool>,
    confirmed: Arc<AtomicU64>,
}

impl Publisher {
    async fn run(self, kind: Kind) {
        let size = if let Kind::Batches = kind { BATCH } else { 1 };
        let mut pace = interval(PACE * u32::try_from(size).unwrap());
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for first in (0..).step_by(size) {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            pace.tick().await;
            match kind {
                Kind::Once => self.once(first).await,
                Kind::UntilConfirmed => self.until_confirmed(first).await,
                Kind::Batches => self.batch(first).await,
            }
        }
    }

    /// A message's key, and its payload, of differing length.
    fn message(&self, number: usize) -> (String, String) {
        let key = format!("{}-{number}", self.name);
        let payload = format!("{key} {}", "x".repeat(number * 37 % 2_000));
        (key, payload)
    }

    fn told(&self, key: &str, told: Told) {
        self.ledger.told(key, told);
        if told == Told::Confirmed {
            self.confirmed.fetch_add(1, Ordering::Relaxed);
        }
    }

    async fn once(&self, number: usize) {
        let (key, payload) = self.message(number);
        let sent = self.client.send_to_queue(&self.queue, &payload).await;
        self.told(&key, Told::by(sent.as_ref()));
        expected(sent.as_ref().err());
    }

    async fn until_confirmed(&self, number: usize) {
        let (key, payload) = self.message(number);
        let send = || -> SendMessage<'_> {
            self.client.send_to_queue(&self.queue, &payload).id(format!("{}-{key}", self.queue))
        };
        loop {
            let sent = send().await;
            self.told(&key, Told::by(sent.as_ref()));
            expected(sent.as_ref().err());
            if sent.is_ok() {
                return;
            }
        }
    }

    async fn batch(&self, first: usize) {
        let messages: Vec<_> = (first..first + BATCH).map(|number| self.message(number)).collect();
        let publisher = self.client.publisher::<String>("", &*self.queue);
        match publisher.send_all(messages.iter().map(|(_, payload)| payload)).await {
            Ok(_) => messages.iter().for_each(|(key, _)| self.told(key, Told::Confirmed)),
            Err(batch) => {
                for ((key, _), result) in messages.iter().zip(batch.results()) {
                    self.told(key, Told::by(result.as_ref()));
                    expected(result.as_ref().err());
                }
            }
        }
    }
}

/// Asserts that an error is one that a broker or network fault can cause.
fn expected(error: Option<&acemq::Error>) {
    let Some(error) = error else { return };
    let kind = error.kind();
    assert!(error.is_transient(), "{error}");
    assert!(
        matches!(
            kind,
            ErrorKind::Lost
                | ErrorKind::Connect
                | ErrorKind::Timeout
                | ErrorKind::Blocked
                | ErrorKind::Rejected
        ),
        "{kind:?}: {error}"
    );
}
