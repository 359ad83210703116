//! Specifications of exchanges, queues and bindings.

use std::fmt;

use crate::{envelope::Headers, error::Error};

/// An object for [`Link::declare_all`](super::Link::declare_all).
#[derive(Clone, Copy, Debug)]
pub(crate) enum Declaration<'a> {
    Exchange(&'a ExchangeSpec),
    Queue(&'a QueueSpec),
    Binding(&'a BindingSpec),
}

/// The first declaration of a list that failed. Those before it have succeeded.
#[derive(Debug)]
pub(crate) struct DeclarationError {
    pub(crate) position: usize,
    pub(crate) error: Error,
}

/// How an exchange routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExchangeKind {
    /// Routes by exact routing key.
    Direct,
    /// Routes to every bound queue.
    Fanout,
    /// Routes by message headers.
    Headers,
    /// Routes by pattern: `*` matches one word and `#` any number of words.
    Topic,
}

/// An exchange's type on the broker. A variant with a field in [`ExchangeKind`] would break users' casts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExchangeType {
    Direct,
    Fanout,
    Headers,
    Topic,
    Custom(&'static str),
}

impl ExchangeType {
    pub(crate) fn of(kind: ExchangeKind) -> Self {
        match kind {
            ExchangeKind::Direct => Self::Direct,
            ExchangeKind::Fanout => Self::Fanout,
            ExchangeKind::Headers => Self::Headers,
            ExchangeKind::Topic => Self::Topic,
        }
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Fanout => "fanout",
            Self::Headers => "headers",
            Self::Topic => "topic",
            Self::Custom(kind) => kind,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ExchangeSpec {
    pub(crate) name: String,
    pub(crate) kind: ExchangeType,
    pub(crate) durable: bool,
    pub(crate) auto_delete: bool,
    pub(crate) internal: bool,
    pub(crate) arguments: Headers,
}

/// Whether the broker can lose an exchange, and with it the bindings of durable queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifespan {
    Lasting,
    /// It is transient or auto-delete, or the broker does not tell.
    MayVanish,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct QueueSpec {
    /// Empty to let the broker choose one.
    pub(crate) name: String,
    pub(crate) durable: bool,
    pub(crate) exclusive: bool,
    pub(crate) auto_delete: bool,
    pub(crate) arguments: Headers,
}

/// The result of [`Link::look_up_queue`](super::Link::look_up_queue).
#[derive(Debug, PartialEq)]
pub(crate) enum Lookup {
    /// Its `x-queue-type` is the real type, however it was declared.
    Found(QueueSpec),
    Missing,
    /// The broker does not tell, as before RabbitMQ 4.
    #[cfg_attr(not(feature = "_amqp"), expect(dead_code, reason = "memory always tells"))]
    Unavailable,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct BindingSpec {
    pub(crate) target: BindTarget,
    /// The source exchange.
    pub(crate) exchange: String,
    pub(crate) routing_key: String,
    pub(crate) arguments: Headers,
}

impl BindingSpec {
    pub(crate) fn new(target: BindTarget, exchange: &str, routing_key: &str) -> Self {
        let exchange = exchange.to_owned();
        let routing_key = routing_key.to_owned();
        Self { target, exchange, routing_key, arguments: Headers::new() }
    }

    /// The source, and the destination if that is an exchange.
    pub(crate) fn exchanges(&self) -> impl Iterator<Item = &str> {
        let destination = match &self.target {
            BindTarget::Exchange(name) => Some(name.as_str()),
            BindTarget::Queue(_) => None,
        };
        std::iter::once(self.exchange.as_str()).chain(destination)
    }

    /// Adds the binding's queue and source exchange to an error.
    pub(crate) fn annotate(&self, error: Error) -> Error {
        let error = error.with_exchange(&self.exchange);
        match &self.target {
            BindTarget::Queue(queue) => error.with_queue(queue),
            BindTarget::Exchange(_) => error,
        }
    }
}

/// The destination of a binding. Displays as `queue "name"` or `exchange "name"`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BindTarget {
    Queue(String),
    Exchange(String),
}

impl BindTarget {
    pub(crate) fn name(&self) -> &str {
        let (Self::Queue(name) | Self::Exchange(name)) = self;
        name
    }

    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Queue(_) => "queue",
            Self::Exchange(_) => "exchange",
        }
    }

    pub(crate) fn is_queue(&self, name: &str) -> bool {
        matches!(self, Self::Queue(queue) if queue == name)
    }

    pub(crate) fn is_exchange(&self, name: &str) -> bool {
        matches!(self, Self::Exchange(exchange) if exchange == name)
    }
}

impl fmt::Display for BindTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.kind(), self.name())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueType {
    Classic,
    Quorum,
    Stream,
}

/// A queue's name and counts, as reported by the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueInfo {
    /// The queue name, generated if the declaration had none.
    pub name: String,
    /// How many messages are ready for delivery.
    pub messages: u64,
    /// How many consumers it has.
    pub consumers: u32,
}
