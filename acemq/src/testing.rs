//! Testing services without RabbitMQ.
//!
//! Run your subscriptions on the in-memory broker. Clients that connect to the same `memory://NAME`
//! URL share one broker. Use [`MemoryBroker`] to wait for its consumers and outboxes and to read its
//! queues, and [`Faults`] to check that a flow survives duplicates, reordering, lost confirms and
//! crashes.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use std::time::Duration;
//! use acemq::{Event, Message, consume::Router, testing::MemoryBroker};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct OrderPlaced(u32);
//!
//! impl Event for OrderPlaced {
//!     const EXCHANGE: &str = "orders";
//!     const TYPE: &str = "order.placed";
//! }
//!
//! async fn charge(_: Message<OrderPlaced>) -> anyhow::Result<()> {
//!     anyhow::bail!(acemq::fatal("the card is blocked"))
//! }
//!
//! let broker = MemoryBroker::new();
//! let mq = acemq::connect(broker.url()).await?;
//! let _billing = mq.subscribe("billing", Router::new().on_event(charge)).await?;
//! mq.send(&OrderPlaced(1)).await?;
//!
//! broker.wait_until_idle(Duration::from_secs(5)).await?;
//! assert_eq!(broker.messages::<OrderPlaced>("billing.dlq").await?.len(), 1);
//! # mq.close().await
//! # }
//! ```
//!
//! To test only a handler's logic, call it directly with [`Message::for_test`]. For a saga's step,
//! use [`StepContext::for_test`](crate::saga::StepContext::for_test).
//! To see what a handler added to an SQL outbox, call that outbox's `records`.
//!
//! To cause an outage at a point of your choice, call [`MemoryBroker::block`],
//! [`drop_connections`](MemoryBroker::drop_connections) or [`restart`](MemoryBroker::restart).
//!
//! # Virtual time
//!
//! The in-memory broker follows tokio's clock. Pause that with `#[tokio::test(start_paused = true)]`,
//! which needs tokio's feature `test-util`, and hours of retries take milliseconds:
//!
//! ```
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> acemq::Result<()> {
//! use std::time::Duration;
//! use acemq::{Message, consume::Router, testing::MemoryBroker};
//!
//! async fn charge(_: Message<u32>) -> anyhow::Result<()> {
//!     anyhow::bail!("the bank is down")
//! }
//!
//! let broker = MemoryBroker::new();
//! let mq = acemq::connect(broker.url()).await?;
//! let _billing = mq.subscribe("billing", Router::new().on("billing", charge)).await?;
//! mq.send_to_queue("billing", &7).await?;
//!
//! broker.wait_until_idle(Duration::from_secs(3_600)).await?;
//! assert_eq!(broker.messages::<u32>("billing.dlq").await?[0].attempt(), 10);
//! # mq.close().await
//! # }
//! ```
//!
//! sqlx does not work with the paused clock. Code without SQL can keep it, with
//! [`MemoryOutboxStore`](crate::outbox::MemoryOutboxStore),
//! [`MemorySagaStore`](crate::saga::MemorySagaStore) and
//! [`MemoryIdempotencyStore`](crate::idempotency::MemoryIdempotencyStore).
//!
//! With a database, an outbox's `fast_forward` brings timers and the next occurrence of a recurring
//! message forward. A saga's [`pass_time`](crate::saga::DurableSaga::pass_time) goes through waits,
//! timeouts, retry delays and deadlines. Neither moves SQL's `now()`.

mod faults;

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

pub use self::faults::Faults;
pub use crate::transport::{MemoryBroker, MemoryMessage};
use crate::{
    codec::{AnyFormat, Decode},
    envelope::Envelope,
    error::{Error, ErrorKind, Result},
    handler::{Message, Received, payload_of},
    outbox::{OutboxRecord, OutboxStore},
    runtime::store_call,
    transport::{Delivery, Outgoing, SagaDelays},
    util::clock::Clock,
};

impl MemoryBroker {
    /// Makes [`wait_until_idle`](Self::wait_until_idle) also wait until a relay has published this
    /// outbox's records. It does not wait for exhausted records, or delayed ones that are not due.
    pub fn watch_outbox(&self, outbox: impl OutboxStore) {
        let outbox = Arc::new(outbox);
        self.outboxes().lock().push(Arc::new(move || {
            let outbox = Arc::clone(&outbox);
            Box::pin(async move {
                let counts = store_call::bounded_as("count outbox records", || outbox.counts());
                counts.await.map(|counts| counts.waiting + counts.claimed)
            })
        }));
    }

    /// Waits until every message in a consumed queue is settled, including retries and scheduled
    /// messages in delay queues. With tokio's clock paused, those delays take no real time.
    ///
    /// To wait for a flow that passes through an outbox or a durable saga, first call
    /// [`watch_outbox`](Self::watch_outbox) or [`watch_saga`](Self::watch_saga).
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] after `timeout`, naming the queues, outboxes and sagas that are still
    /// busy, or the error of a store that cannot be read.
    ///
    /// # Cancellation
    /// Dropping the future has no effect on the broker.
    pub async fn wait_until_idle(&self, timeout: Duration) -> Result<()> {
        let started = Instant::now();
        loop {
            let busy = self.busy(SagaDelays::Busy).await?;
            let elapsed = started.elapsed();
            if busy.is_empty() {
                return Ok(());
            }
            if elapsed >= timeout {
                let busy = busy.join(", ");
                let text = format!(
                    "cannot wait for the memory broker: still busy after {timeout:?}: {busy}"
                );
                return Err(Error::new(ErrorKind::Timeout, text));
            }
            // Growing steps keep a wait of virtual hours short.
            sleep((elapsed / 100).max(Duration::from_millis(1)).min(timeout - elapsed)).await;
        }
    }

    /// Decodes a queue's ready messages by content type, head first, without removing them.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if the queue does not exist, or the first decode error.
    pub async fn messages<T>(&self, queue: &str) -> Result<Vec<Message<T>>>
    where
        AnyFormat: Decode<T>,
    {
        let missing = || {
            Error::new(
                ErrorKind::NotFound,
                format!("cannot read queue {queue:?}: it does not exist"),
            )
            .with_queue(queue)
        };
        let mut messages = Vec::new();
        for message in self.queue(queue).ok_or_else(missing)? {
            messages.push(decode(message.delivery(), queue).await?);
        }
        Ok(messages)
    }
}

impl OutboxRecord {
    /// Decodes the record by content type, as a consumer would receive it. Its queue is `test`.
    ///
    /// # Errors
    /// The decode error.
    pub async fn to_message<T>(&self) -> Result<Message<T>>
    where
        AnyFormat: Decode<T>,
    {
        let Outgoing { exchange, routing_key, properties, body, .. } =
            self.clone().into_outgoing()?;
        let delivery = Delivery {
            tag: 1,
            redelivered: false,
            exchange,
            routing_key,
            properties: properties.into(),
            body,
            arrived: Instant::now(),
        };
        decode(delivery, "test").await
    }
}

async fn decode<T>(delivery: Delivery, queue: &str) -> Result<Message<T>>
where
    AnyFormat: Decode<T>,
{
    let received = Received::read(delivery, queue.into(), Clock::start());
    Ok(Message::new(payload_of(&AnyFormat, &received).await?, Arc::new(received)))
}

impl MemoryMessage {
    /// The envelope, as a consumer would read it.
    #[must_use]
    pub fn envelope(&self) -> Envelope {
        Received::read(self.delivery(), Arc::default(), Clock::start()).envelope
    }
}

impl<T> Message<T> {
    /// Builds a message for calling a handler in a unit test. It is a first attempt with a random
    /// id and an empty raw body. Its type, queue and routing key are `test`.
    ///
    /// ```
    /// use acemq::{Envelope, Message};
    ///
    /// let envelope = Envelope::new("order.placed").with_id("o-1").next_attempt();
    /// let message = Message::for_test(1_250).with_envelope(envelope);
    /// assert_eq!((message.id(), message.attempt(), *message.payload()), ("o-1", 2, 1_250));
    /// ```
    #[must_use]
    pub fn for_test(payload: T) -> Self {
        let delivery = Delivery {
            tag: 1,
            redelivered: false,
            exchange: "".into(),
            routing_key: "test".into(),
            properties: Box::default(),
            body: bytes::Bytes::new(),
            arrived: Instant::now(),
        };
        Self::new(payload, Arc::new(Received::read(delivery, "test".into(), Clock::start())))
    }

    /// Replaces the envelope, to set the id, type, attempt or headers of a
    /// [test message](Self::for_test). This does not change the message at the broker.
    #[must_use]
    pub fn with_envelope(self, envelope: Envelope) -> Self {
        let received = Arc::new(self.received().with_envelope(envelope));
        Self::new(self.into_payload(), received)
    }
}
