//! The background components of a client: their shutdown and health.

use std::sync::Arc;

use tokio::time::Instant;

use crate::{error::Result, retry::RetryPolicy, util::BoxFuture};

/// A background component that its client shuts down before closing the connections.
pub(crate) trait Component: Send + Sync {
    /// Shuts down gracefully by `deadline`. Can be called more than once.
    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, Result<()>>;

    /// Its health; `None` if it was never started, is closed, or is expected to end.
    fn report(&self) -> Option<Report>;

    /// Describes the work that an interrupted shutdown abandons.
    fn in_flight(&self) -> Option<String> {
        None
    }

    /// Resolves once it has applied the client's current pause state.
    fn pause_applied(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Whether a handler is running or a delivery is being settled.
    fn is_handling(&self) -> bool {
        false
    }

    /// The queue whose backlog it works off.
    fn queue(&self) -> Option<(Arc<str>, Consuming)> {
        None
    }

    /// The policy that determines the delay queues of that queue, if it uses any.
    fn retry_policy(&self) -> Option<&RetryPolicy> {
        None
    }

    /// Whether it is starting or running the recurring message with this name.
    fn runs_schedule(&self, _name: &str) -> bool {
        false
    }
}

/// A consumer's relation to its queue, from the loosest to the closest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Consuming {
    Recovering,
    /// Unsubscribed on purpose, as by a pause.
    Suspended,
    /// Active or on standby.
    Subscribed,
}

/// The order in which a client shuts its components down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Producers,
    /// Together with the producers.
    Consumers,
    /// After the other consumers, whose draining handlers may still send them requests.
    Responders,
    /// Last, because a draining handler may be waiting for a reply.
    Requesters,
}

/// The type of a component reported by [`Client::health`](crate::Client::health).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ComponentKind {
    /// One of the client's two connections.
    Connection,
    /// A queue consumer, including responders and schedulers.
    Consumer,
    /// A group of consumers of one queue, such as a pipeline's step.
    ConsumerGroup,
    /// A stream consumer.
    StreamConsumer,
    /// A request/reply client.
    Requester,
    /// An outbox relay.
    OutboxRelay,
    /// A durable saga worker.
    SagaWorker,
    /// A task that periodically purges stores.
    Maintenance,
    /// An application check added with [`Client::health_check`](crate::Client::health_check).
    Check,
    /// A task that stores the occurrences of a recurring message.
    Recurring,
    /// A pipeline whose runs were started with other steps, or whose step cannot store its outputs.
    /// It is listed only while it is degraded.
    Pipeline,
}

impl ComponentKind {
    /// The name used in reports: `connection`, `consumer`, `consumer group`, `stream consumer`,
    /// `requester`, `outbox relay`, `saga worker`, `maintenance`, `check`, `recurring message` or
    /// `pipeline`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Connection => "connection",
            Self::Consumer => "consumer",
            Self::ConsumerGroup => "consumer group",
            Self::StreamConsumer => "stream consumer",
            Self::Requester => "requester",
            Self::OutboxRelay => "outbox relay",
            Self::SagaWorker => "saga worker",
            Self::Maintenance => "maintenance",
            Self::Check => "check",
            Self::Recurring => "recurring message",
            Self::Pipeline => "pipeline",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) kind: ComponentKind,
    pub(crate) name: String,
    /// Reports with the same value are merged into one component.
    pub(crate) group: Option<usize>,
    pub(crate) condition: Condition,
    /// Whether failing messages keep a consumer from handling any others.
    pub(crate) is_stopped: bool,
}

impl Report {
    pub(crate) fn new(kind: ComponentKind, name: &str, condition: Condition) -> Self {
        Self { kind, name: name.to_owned(), group: None, condition, is_stopped: false }
    }

    /// Reports `fault`, unless an earlier one is reported already.
    pub(crate) fn degrade(&mut self, fault: Option<Condition>) {
        if let (Condition::Up(_), Some(fault)) = (&self.condition, fault) {
            self.condition = fault;
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Up(Option<String>),
    /// Working partly or late.
    Degraded(String),
    /// Not working, and trying to recover.
    Down(String),
    /// Its task ended although it was not closed.
    Exited,
}
