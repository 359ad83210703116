//! The consumer builder's ordering options.

use super::builder::ConsumerBuilder;
#[cfg(doc)]
use crate::{connection::Client, error::ErrorKind};
use crate::{consume::ordered::OrderedBy, handler::OnFailure};

impl<T, C, F, Q> ConsumerBuilder<T, C, F, Q> {
    /// Handles messages with the same [ordering key](crate::publish::SendMessage::ordering_key)
    /// sequentially, in queue order. Different keys run in parallel, up to the
    /// [`concurrency`](Self::concurrency), or share a [`batch`](Self::batch). A key uses memory
    /// only while it has messages in flight.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// use std::time::Duration;
    /// use acemq::{Message, consume::OnFailure};
    ///
    /// # let mq = acemq::connect("memory://ordered-example").await?;
    /// # mq.declare_queue(&acemq::Queue::new("orders").ordered()).await?;
    /// let consumer = mq
    ///     .consumer::<String>("orders")
    ///     .concurrency(8)
    ///     .ordered_by_key()
    ///     .on_failure(OnFailure::retry_forever(Duration::from_secs(30)))
    ///     .start(async |_: Message<String>| Ok(()))
    ///     .await?;
    /// mq.send_to_queue("orders", "placed").ordering_key("order-42").await?;
    /// mq.send_to_queue("orders", "paid").ordering_key("order-42").await?;
    /// # drop(consumer);
    /// # mq.close().await
    /// # }
    /// ```
    ///
    /// Messages without a key share the empty key, so they run one at a time too. A consumer with
    /// several handlers, batches or shared transactions logs a warning at the first one.
    ///
    /// Declare the queue as [`ordered`](crate::Queue::ordered), or use [`Client::partitions`]. On a
    /// queue without a single active consumer, starting fails unless you add
    /// [`assume_single_consumer`](Self::assume_single_consumer).
    ///
    /// After a lost connection the broker may redeliver handled messages;
    /// [`idempotent`](Self::idempotent) deduplicates them.
    ///
    /// Later messages never overtake a failed one (see [`on_failure`](Self::on_failure)) or one
    /// that is in progress elsewhere. A message that is rejected, parked, undecodable or fails with
    /// [`fatal`](crate::fatal) is always dead-lettered or parked, and its key continues.
    pub fn ordered_by_key(mut self) -> Self {
        self.options.ordered_by = Some(OrderedBy::Key);
        self
    }

    /// Like [`ordered_by_key`](Self::ordered_by_key), keyed by this header.
    ///
    /// The header must be a string, which may be empty, or an integer. Otherwise, or if it is
    /// missing, the message is dead-lettered.
    pub fn ordered_by_header(mut self, name: impl Into<String>) -> Self {
        self.options.ordered_by = Some(OrderedBy::Header(name.into()));
        self
    }

    /// Like [`ordered_by_key`](Self::ordered_by_key), keyed by the payload.
    ///
    /// Each body is decoded an extra time, sequentially, so a header is cheaper. A
    /// transient decode failure, such as a claim-check store outage, blocks later messages. If the
    /// key function panics, the message is dead-lettered.
    pub fn ordered_by<K: Into<String>>(
        mut self,
        key: impl Fn(&T) -> K + Send + Sync + 'static,
    ) -> Self {
        self.options.ordered_by = Some(OrderedBy::Payload);
        self.order_key = Some(Box::new(move |payload| key(payload).into()));
        self
    }

    /// Sets how an ordered consumer treats failures. The default, [`OnFailure::stop`], halts the
    /// key and holds its messages while other keys continue. See
    /// [`Consumer::halted`](crate::Consumer::halted) and
    /// [`Consumer::resume_key`](crate::Consumer::resume_key).
    ///
    /// Held messages count against the [`prefetch`](Self::prefetch). The failed message is retried
    /// after a reconnect, a pause or, before RabbitMQ 4.3, the broker's consumer timeout (30
    /// minutes by default).
    ///
    /// Use [`OnFailure::retry_forever`] to recover from outages, including those of a claim-check
    /// store.
    ///
    /// A [`snooze`](crate::snooze) holds up only its own key, and health reports it only if it stops the
    /// queue.
    pub fn on_failure(mut self, on_failure: OnFailure) -> Self {
        self.options.on_failure = Some(on_failure);
        self
    }

    /// States that no two consumers of this queue ever get messages at once, not even during a deploy.
    ///
    /// By default, an ordered consumer fails to start with [`ErrorKind::Config`] unless its queue is known
    /// to have a [single active consumer](crate::Queue::single_active_consumer), because the broker would
    /// share a key's messages among the replicas. An [`exclusive`](Self::exclusive) consumer of a classic
    /// queue needs neither. Starting also fails if this is set on a consumer that is not ordered.
    ///
    /// RabbitMQ 4 tells any user a queue's arguments, on a further connection. Before that, during an
    /// alarm or at a connection limit, acemq reads them from declarations that the broker refuses and logs.
    /// That needs the configure permission and an ASCII name. Without those, a correct queue needs this
    /// option too.
    pub fn assume_single_consumer(mut self) -> Self {
        self.options.assumes_single_consumer = true;
        self
    }

    /// States that a policy gives the queue a dead-letter exchange, or lifts its delivery limit. AMQP
    /// does not reveal policies.
    ///
    /// An ordered consumer holds a failing message, and so does one that
    /// [rejects failures](Self::reject_failures) with `retry_forever`. Each restart then counts towards a
    /// quorum queue's delivery limit, at which **a queue without a dead-letter exchange drops the
    /// prefetched messages**. By default, such a consumer therefore fails to start with
    /// [`ErrorKind::Config`] on such a queue, and if it
    /// [cannot read](Self::assume_single_consumer) the queue's arguments.
    ///
    /// For an [ordered subscription](crate::Subscribe::ordered), this states that the limit is lifted. For
    /// [`on_dead_letter`](crate::Subscribe::on_dead_letter), it states that the broker dead-letters to
    /// `{queue}.dlq` through `acemq.dlx`. Starting fails if it is set on a consumer that has none of these,
    /// and neither keeps an order nor rejects failures.
    pub fn assume_dead_letter_policy(mut self) -> Self {
        self.options.assumes_dead_letter_policy = true;
        self
    }
}
