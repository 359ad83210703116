//! Exchanges, queues and bindings as a transport declares them.

use crate::envelope::Headers;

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

impl ExchangeKind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Fanout => "fanout",
            Self::Headers => "headers",
            Self::Topic => "topic",
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ExchangeSpec {
    pub(crate) name: String,
    pub(crate) kind: ExchangeKind,
    pub(crate) durable: bool,
    pub(crate) auto_delete: bool,
    pub(crate) internal: bool,
    pub(crate) arguments: Headers,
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

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct BindingSpec {
    pub(crate) queue: String,
    pub(crate) exchange: String,
    pub(crate) routing_key: String,
    pub(crate) arguments: Headers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueType {
    Classic,
    Quorum,
    #[cfg_attr(not(feature = "amqp"), expect(dead_code, reason = "memory has no streams"))]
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
