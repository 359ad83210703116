//! Testing services without RabbitMQ.
//!
//! Call a handler directly with [`Message::for_test`], or run it on the in-memory broker. Clients
//! that connect to the same `memory://NAME` URL share one broker. Use [`MemoryBroker`] to wait for
//! its consumers, read its queues and inject faults.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use std::time::Duration;
//! use acemq::{HandlerError, Message, Queue, testing::MemoryBroker};
//!
//! async fn greet(_: Message<String>) -> Result<(), HandlerError> {
//!     Err(HandlerError::fatal("nobody is at home"))
//! }
//!
//! let broker = MemoryBroker::new();
//! let mq = acemq::connect(broker.url()).await?;
//! mq.declare_queue(&Queue::new("names").dead_letters()).await?;
//! let _consumer = mq.consumer("names").start(greet).await?;
//! mq.send_to_queue("names", "Ada").await?;
//!
//! broker.wait_until_idle(Duration::from_secs(5)).await?;
//! assert_eq!(broker.messages::<String>("names.dlq").await?[0].payload(), "Ada");
//! # mq.close().await
//! # }
//! ```

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

pub use crate::transport::{MemoryBroker, MemoryMessage};
use crate::{
    codec::{AnyFormat, Decode},
    envelope::Envelope,
    error::{Error, ErrorKind, Result},
    handler::{Message, Received, payload_of},
    transport::{Delivery, Properties},
    util::clock::Clock,
};

impl MemoryBroker {
    /// Waits until every message in a consumed queue is settled, including retries and scheduled
    /// messages in delay queues. With tokio's clock paused, those delays take no real time.
    ///
    /// The broker cannot see records in an outbox. Call
    /// [`OutboxRelay::drain`](crate::OutboxRelay::drain) first.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] after `timeout`, naming the queues that are still busy.
    ///
    /// # Cancellation
    /// Dropping the future has no effect on the broker.
    pub async fn wait_until_idle(&self, timeout: Duration) -> Result<()> {
        let started = Instant::now();
        loop {
            let (busy, elapsed) = (self.busy_queues(), started.elapsed());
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
            let received = Received::read(message.delivery(), queue.into(), Clock::start());
            messages
                .push(Message::new(payload_of(&AnyFormat, &received).await?, Arc::new(received)));
        }
        Ok(messages)
    }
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
            properties: Properties::default(),
            body: bytes::Bytes::new(),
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
