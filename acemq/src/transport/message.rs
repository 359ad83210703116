//! Outgoing and incoming messages.

use bytes::Bytes;
use tokio::time::Instant;

use super::Properties;
use crate::{envelope::HeaderTable, util::SmallString};

/// A message to publish.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Outgoing {
    /// Empty for the default exchange, which routes to the queue named by the routing key.
    pub(crate) exchange: SmallString,
    pub(crate) routing_key: SmallString,
    pub(crate) mandatory: bool,
    /// Whether the broker has delivered this body, so that the client's size limit does not apply.
    pub(crate) is_copy: bool,
    pub(crate) properties: Properties,
    pub(crate) body: Bytes,
}

impl Outgoing {
    /// A persistent, mandatory message.
    pub(crate) fn new(
        (exchange, routing_key): (SmallString, SmallString),
        message_id: SmallString,
        content_type: SmallString,
        headers: HeaderTable,
        body: Bytes,
    ) -> Self {
        Self {
            exchange,
            routing_key,
            mandatory: true,
            is_copy: false,
            properties: Properties {
                content_type: Some(content_type),
                delivery_mode: Some(Properties::PERSISTENT),
                message_id: Some(message_id),
                headers,
                ..Properties::default()
            },
            body,
        }
    }
}

/// A delivered message.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Delivery {
    /// The delivery tag, which is valid only on its channel.
    pub(crate) tag: u64,
    pub(crate) redelivered: bool,
    pub(crate) exchange: SmallString,
    pub(crate) routing_key: SmallString,
    /// Boxed, because they are large, and move many times between the socket and the handler.
    pub(crate) properties: Box<Properties>,
    pub(crate) body: Bytes,
    /// When it left the broker's queue, which enforces no expiration from then on.
    pub(crate) arrived: Instant,
}
