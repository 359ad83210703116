//! Declaring exchanges, queues and bindings.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{Exchange, Queue, Topology};
//!
//! let mq = acemq::connect("memory://topology-example").await?;
//! mq.declare(
//!     &Topology::new()
//!         .exchange(Exchange::topic("orders"))
//!         .queue(Queue::new("orders.new").dead_letters())
//!         .bind("orders.new", "orders", "order.*"),
//! )
//! .await?;
//! # mq.close().await
//! # }
//! ```

mod check;
mod compare;
mod declare;
mod existing;
mod headers;
mod limits;
#[cfg(feature = "management")]
mod managed;
mod names;
mod objects;
mod plan;
mod stream;

use std::time::Duration;

pub(crate) use self::declare::{
    declare_auxiliary_topology, declare_for_consumer, declare_untyped_dead_letters,
};
pub(crate) use self::existing::{differences, require_delay_queue};
pub(crate) use self::names::{
    DEAD_LETTER_EXCHANGE, RETRY_EXCHANGE, check_names_of, classic_fallback, dead_letter_queue,
    holds_failures, parking_queue,
};
pub use self::{
    headers::HeaderMatch,
    limits::Overflow,
    plan::{PlannedObject, PlannedStatus, TopologyObject, TopologyPlan},
    stream::Stream,
};
use crate::{
    envelope::{HeaderValue, Headers},
    retry::RetryPolicy,
    transport::{BindingSpec, ExchangeKind, ExchangeSpec, QueueSpec},
};

/// The argument that names the exchange for what another one has no queue for.
const ALTERNATE: &str = "alternate-exchange";

const QUEUE_TYPE: &str = "x-queue-type";

/// An exchange to declare. Durable unless said otherwise.
#[derive(Clone, Debug, PartialEq)]
#[must_use = "an exchange is declared by `Client::declare`"]
pub struct Exchange(pub(crate) ExchangeSpec);

impl Exchange {
    /// An exchange of that kind.
    pub fn new(name: impl Into<String>, kind: ExchangeKind) -> Self {
        Self(ExchangeSpec {
            name: name.into(),
            kind,
            durable: true,
            auto_delete: false,
            internal: false,
            arguments: Headers::new(),
        })
    }

    /// Routes to the queues bound with exactly the routing key.
    pub fn direct(name: impl Into<String>) -> Self {
        Self::new(name, ExchangeKind::Direct)
    }

    /// Routes to every bound queue.
    pub fn fanout(name: impl Into<String>) -> Self {
        Self::new(name, ExchangeKind::Fanout)
    }

    /// Routes by pattern: `*` is one word, `#` any number of words.
    pub fn topic(name: impl Into<String>) -> Self {
        Self::new(name, ExchangeKind::Topic)
    }

    /// Routes by a message's headers: see [`Topology::bind_headers`].
    pub fn headers(name: impl Into<String>) -> Self {
        Self::new(name, ExchangeKind::Headers)
    }

    /// The exchange that takes what this one has no queue for, so that it is neither lost nor returned
    /// as unroutable. That one may have an alternate exchange in turn. One that is missing is as none,
    /// and the broker does not say so: declare it as well.
    ///
    /// ```
    /// use acemq::{Exchange, Queue, Topology};
    ///
    /// let topology = Topology::new()
    ///     .exchange(Exchange::fanout("orders.unrouted").internal())
    ///     .exchange(Exchange::topic("orders").alternate("orders.unrouted"))
    ///     .queue(Queue::new("orders.unrouted").dead_letters())
    ///     .bind("orders.unrouted", "orders.unrouted", "");
    /// topology.check().unwrap();
    /// ```
    pub fn alternate(self, exchange: impl Into<String>) -> Self {
        self.argument(ALTERNATE, exchange.into())
    }

    /// Nobody publishes to it: it takes what the broker sends on, as an alternate or dead-letter
    /// exchange.
    pub fn internal(mut self) -> Self {
        self.0.internal = true;
        self
    }

    /// Does not survive a restart of the broker.
    pub fn transient(mut self) -> Self {
        self.0.durable = false;
        self
    }

    /// Goes when its last binding goes.
    pub fn auto_delete(mut self) -> Self {
        self.0.auto_delete = true;
        self
    }

    /// An argument of the broker's that has no method here.
    pub fn argument(mut self, name: impl Into<String>, value: impl Into<HeaderValue>) -> Self {
        self.0.arguments.insert(name.into(), value.into());
        self
    }
}

/// A queue to declare. Durable and a quorum queue unless said otherwise.
///
/// A quorum queue drops a message that has come back more often than its delivery limit (20 by
/// default from RabbitMQ 4.0), unless it has a dead-letter target: say
/// [`dead_letters`](Self::dead_letters). Declaring one without is logged as a warning.
#[derive(Clone, Debug, PartialEq)]
#[must_use = "a queue is declared by `Client::declare`"]
pub struct Queue {
    pub(crate) spec: QueueSpec,
    pub(crate) dead_letters: bool,
    dead_letter_type: DeadLetterType,
    pub(crate) retries: Option<RetryPolicy>,
}

/// The type of a queue's `.dlq` and `.parked`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DeadLetterType {
    Classic,
    Quorum,
    Untyped,
}

impl Queue {
    /// A durable quorum queue.
    pub fn new(name: impl Into<String>) -> Self {
        let queue = Self {
            spec: QueueSpec {
                name: name.into(),
                durable: true,
                exclusive: false,
                auto_delete: false,
                arguments: Headers::new(),
            },
            dead_letters: false,
            dead_letter_type: DeadLetterType::Classic,
            retries: None,
        };
        queue.argument(QUEUE_TYPE, "quorum")
    }

    /// A queue in which each message stays for `wait`, and then goes to that exchange with that key:
    /// out of a quorum queue at least once, out of a classic one at most once.
    pub(crate) fn waiting(
        name: &str,
        wait: Duration,
        (exchange, routing_key): (&str, &str),
        is_quorum: bool,
    ) -> Self {
        let queue = Self::new(name)
            .message_ttl(wait)
            .argument("x-dead-letter-exchange", exchange)
            .argument("x-dead-letter-routing-key", routing_key);
        if is_quorum {
            queue.dead_letters_at_least_once().overflow(Overflow::RejectPublish)
        } else {
            queue.classic()
        }
    }

    /// Makes it a classic queue, whatever the virtual host's default queue type.
    pub fn classic(self) -> Self {
        self.argument(QUEUE_TYPE, "classic")
    }

    /// Declares the queue without `x-queue-type`, so that it gets the virtual host's default type.
    /// Use this if another client declares the same queue without a type.
    pub fn untyped(mut self) -> Self {
        self.spec.arguments.remove(QUEUE_TYPE);
        self
    }

    /// A classic queue of this connection alone; it goes with the connection and comes back by
    /// itself when the connection does.
    pub fn exclusive(mut self) -> Self {
        self.spec.exclusive = true;
        self.spec.durable = false;
        self.classic()
    }

    /// A classic queue that goes when its last consumer goes, and comes back by itself with a
    /// consumer of this client. The client remembers it for that until
    /// [`delete_queue`](crate::Client::delete_queue): call that where many come and go.
    pub fn auto_delete(mut self) -> Self {
        self.spec.auto_delete = true;
        self.classic()
    }

    /// How long a message stays before it expires, in whole milliseconds. A non-zero TTL is at
    /// least 1 ms, because zero means "expire unless a consumer is ready".
    pub fn message_ttl(self, ttl: Duration) -> Self {
        let millis = i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX);
        self.argument("x-message-ttl", millis.max((!ttl.is_zero()).into()))
    }

    /// An argument of the broker's that has no method here, such as `x-max-priority`.
    pub fn argument(mut self, name: impl Into<String>, value: impl Into<HeaderValue>) -> Self {
        self.spec.arguments.insert(name.into(), value.into());
        self
    }

    /// Declares the queue's dead-letter wiring as well: the exchange `acemq.dlx`, the queues
    /// `{queue}.dlq` and `{queue}.parked`, and what the broker itself gives up on goes to the
    /// former. Both are classic queues. If they exist, they are used whatever their type.
    pub fn dead_letters(mut self) -> Self {
        self.dead_letters = true;
        self
    }

    /// Like [`dead_letters`](Self::dead_letters), with replicated (quorum) `.dlq` and `.parked`
    /// queues that stay available when a cluster node fails. They have no effective delivery limit.
    ///
    /// Declare this before the first consumer starts: existing queues keep their type.
    pub fn quorum_dead_letters(self) -> Self {
        Self { dead_letter_type: DeadLetterType::Quorum, ..self.dead_letters() }
    }

    /// Like [`dead_letters`](Self::dead_letters), with [`untyped`](Self::untyped) `.dlq` and
    /// `.parked` queues. Use this if consumers in other languages share the queue and the virtual
    /// host's default queue type is not classic.
    pub fn untyped_dead_letters(self) -> Self {
        Self { dead_letter_type: DeadLetterType::Untyped, ..self.dead_letters() }
    }

    /// Declares the queues as well in which messages wait for their next attempt under this policy,
    /// those that a consumer of the queue declares for itself: for consumers that may not. A policy
    /// that contradicts itself is an error when the queue is declared.
    pub fn retries(mut self, policy: RetryPolicy) -> Self {
        self.retries = Some(policy);
        self
    }
}

/// What to declare: exchanges, then queues, then bindings.
#[derive(Clone, Debug, Default, PartialEq)]
#[must_use = "a topology is declared by `Client::declare`"]
pub struct Topology {
    pub(crate) exchanges: Vec<Exchange>,
    pub(crate) queues: Vec<Queue>,
    pub(crate) bindings: Vec<BindingSpec>,
}

impl Topology {
    /// Nothing yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an exchange.
    pub fn exchange(mut self, exchange: Exchange) -> Self {
        self.exchanges.push(exchange);
        self
    }

    /// Adds a queue.
    pub fn queue(mut self, queue: Queue) -> Self {
        self.queues.push(queue);
        self
    }

    /// Binds a queue to an exchange, for a headers exchange by
    /// [`bind_headers`](Self::bind_headers).
    pub fn bind(
        mut self,
        queue: impl Into<String>,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
    ) -> Self {
        self.bindings.push(BindingSpec {
            queue: queue.into(),
            exchange: exchange.into(),
            routing_key: routing_key.into(),
            arguments: Headers::new(),
        });
        self
    }
}

impl From<Exchange> for Topology {
    fn from(exchange: Exchange) -> Self {
        Self::new().exchange(exchange)
    }
}

impl From<Queue> for Topology {
    fn from(queue: Queue) -> Self {
        Self::new().queue(queue)
    }
}
