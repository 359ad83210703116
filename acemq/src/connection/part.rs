//! What a client has started: how it fares, and the end of it.

use tokio::time::Instant;

use crate::{error::Result, transport::BoxFuture};

/// Something a client has started and has to stop before its connections go.
pub(crate) trait Part: Send + Sync {
    /// Stops it by `deadline`. Stopping twice is no error.
    fn stop(&self, deadline: Instant) -> BoxFuture<'_, Result<()>>;

    /// How it fares; `None` where that concerns nobody: it was never started, somebody has closed
    /// it, or it was to come to its end anyway.
    fn report(&self) -> Option<Report>;

    /// What it has in hand, in words, for whoever does not wait for it.
    fn in_hand(&self) -> Option<String> {
        None
    }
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
}

impl ComponentKind {
    /// The name used in reports: `connection`, `consumer`, `consumer group`, `stream consumer`,
    /// `requester`, `outbox relay`, `saga worker`, `maintenance` or `check`.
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
        }
    }
}

/// How a part fares.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) kind: ComponentKind,
    pub(crate) name: String,
    /// Those that have the same are one.
    pub(crate) group: Option<usize>,
    pub(crate) condition: Condition,
}

impl Report {
    pub(crate) fn new(kind: ComponentKind, name: &str, condition: Condition) -> Self {
        Self { kind, name: name.to_owned(), group: None, condition }
    }
}

/// What a part makes of its work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// All of it, or what it was told to.
    Works(Option<String>),
    /// A part of it, or all of it late.
    HeldUp(String),
    /// None, and it tries again and again.
    Away(String),
    /// None any more: its task has ended, though nobody has closed it.
    Ended,
}
