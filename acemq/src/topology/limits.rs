//! Queue limits, expiry and dead-letter settings.

use std::time::Duration;

use super::{DELIVERY_LIMIT, Queue, SINGLE_ACTIVE};

/// The behaviour of a full queue. See [`Queue::overflow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Overflow {
    /// Drops or dead-letters the oldest messages. This is the broker's default.
    DropHead,
    /// Rejects new messages with [`ErrorKind::Rejected`](crate::ErrorKind::Rejected). Other queues
    /// that a message is routed to still receive it. A quorum queue slightly overshoots its limit,
    /// then rejects until a fifth of the limit is free.
    RejectPublish,
    /// Like [`RejectPublish`](Self::RejectPublish), and dead-letters the rejected messages. Classic
    /// queues only.
    RejectPublishDeadLetter,
}

impl Queue {
    /// Limits the number of ready messages; unacknowledged ones do not count. See
    /// [`overflow`](Self::overflow).
    ///
    /// ```
    /// use acemq::{Queue, topology::Overflow};
    ///
    /// let queue = Queue::new("orders.latest").max_length(10_000).overflow(Overflow::RejectPublish);
    /// # let _ = queue;
    /// ```
    pub fn max_length(self, messages: u64) -> Self {
        self.argument("x-max-length", whole(messages))
    }

    /// Limits the total body size of ready messages, in bytes. With
    /// [`max_length`](Self::max_length), the first limit reached applies. From RabbitMQ 4.3, a
    /// quorum queue counts headers too.
    pub fn max_length_bytes(self, bytes: u64) -> Self {
        self.argument("x-max-length-bytes", whole(bytes))
    }

    /// Sets the behaviour at the length limit. By default the oldest messages are dropped.
    pub fn overflow(self, overflow: Overflow) -> Self {
        let overflow = match overflow {
            Overflow::DropHead => "drop-head",
            Overflow::RejectPublish => "reject-publish",
            Overflow::RejectPublishDeadLetter => "reject-publish-dlx",
        };
        self.argument("x-overflow", overflow)
    }

    /// Deletes the queue and its messages after it is unused for this long, in whole milliseconds
    /// (minimum 1). Consuming counts as use; publishing does not. Redeclaring and inspecting count
    /// only for classic queues. Quorum queues check for expiry every five seconds.
    pub fn expires(self, unused: Duration) -> Self {
        let millis = i64::try_from(unused.as_millis()).unwrap_or(i64::MAX);
        self.argument("x-expires", millis)
    }

    /// Delivers only to the oldest consumer, and fails over to the next when it leaves. By
    /// contrast, an exclusive consumer locks others out, and only on classic queues.
    ///
    /// For an ordered consumer, use [`ordered`](Self::ordered), which includes this.
    pub fn single_active_consumer(self) -> Self {
        self.argument(SINGLE_ACTIVE, true)
    }

    /// Sets how often a quorum queue redelivers a message before dropping or dead-lettering it. The
    /// broker's default is 20 from RabbitMQ 4.0.
    pub fn delivery_limit(self, returns: u32) -> Self {
        self.argument(DELIVERY_LIMIT, i64::from(returns))
    }

    /// Sets a custom dead-letter exchange. Messages keep their routing key. Use
    /// [`dead_letters`](Self::dead_letters) for the layout that this library's consumers and tools
    /// expect.
    pub fn dead_letter_exchange(self, exchange: impl Into<String>) -> Self {
        self.argument("x-dead-letter-exchange", exchange.into())
    }

    /// Overrides the routing key of messages sent to the
    /// [`dead_letter_exchange`](Self::dead_letter_exchange).
    pub fn dead_letter_routing_key(self, routing_key: impl Into<String>) -> Self {
        self.argument("x-dead-letter-routing-key", routing_key.into())
    }

    /// Makes a quorum queue keep each dead letter until its target confirms it. Otherwise
    /// unroutable dead letters and failed transfers are lost. Pending ones are retried every three
    /// minutes and count against the queue's limits.
    ///
    /// Requires RabbitMQ 3.10, [`Overflow::RejectPublish`] and a dead-letter exchange. Without the
    /// last two the broker ignores the setting and only logs it, so
    /// [`Topology::check`](crate::Topology::check) rejects that.
    ///
    /// ```
    /// use acemq::{Queue, Topology, topology::Overflow};
    ///
    /// let queue = Queue::new("orders").dead_letters().dead_letters_at_least_once();
    /// assert!(Topology::from(queue.clone()).check().is_err());
    /// Topology::from(queue.overflow(Overflow::RejectPublish)).check().unwrap();
    /// ```
    pub fn dead_letters_at_least_once(self) -> Self {
        self.argument("x-dead-letter-strategy", "at-least-once")
    }
}

fn whole(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_limits_map_to_broker_arguments() {
        let queue = Queue::new("q")
            .max_length(10)
            .max_length_bytes(u64::MAX)
            .overflow(Overflow::RejectPublish)
            .expires(Duration::from_secs(60))
            .single_active_consumer()
            .delivery_limit(u32::MAX)
            .dead_letter_exchange("x")
            .dead_letter_routing_key("k")
            .dead_letters_at_least_once();
        let arguments = &queue.spec.arguments;
        let number = |name: &str| arguments[name].as_i64().unwrap();
        assert_eq!(number("x-max-length"), 10);
        assert_eq!(number("x-max-length-bytes"), i64::MAX);
        assert_eq!(number("x-expires"), 60_000);
        assert_eq!(number("x-delivery-limit"), i64::from(u32::MAX));
        assert_eq!(arguments["x-single-active-consumer"], true.into());
        let text = |name: &str| arguments[name].as_str().unwrap();
        assert_eq!(text("x-overflow"), "reject-publish");
        assert_eq!(text("x-dead-letter-exchange"), "x");
        assert_eq!(text("x-dead-letter-routing-key"), "k");
        assert_eq!(text("x-dead-letter-strategy"), "at-least-once");
        let texts = [Overflow::DropHead, Overflow::RejectPublishDeadLetter].map(|overflow| {
            Queue::new("q").overflow(overflow).spec.arguments["x-overflow"].clone()
        });
        assert_eq!(texts, ["drop-head".into(), "reject-publish-dlx".into()]);
    }
}
