//! How a message that was read stays in its queue.
//!
//! A quorum queue counts every requeue against its delivery limit, and a policy can set a limit that
//! AMQP does not reveal. Republishing the message to the same queue starts a new count.

use std::sync::Arc;

use bytes::Bytes;

use super::{handle::Settings, hazard};
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    handler::Destination,
    topology::holds_failures,
    transport::{Delivery, Link, Outgoing, Properties, QueueType},
};

const DELIVERY_COUNT: &str = "x-delivery-count";

/// RabbitMQ 4's default.
const DEFAULT_DELIVERY_LIMIT: u32 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keep {
    /// Hold the message unacknowledged, and requeue it when the pass ends.
    Requeue,
    /// Requeue the message, but republish it once it has been requeued this many times.
    RequeueUpTo(u32),
    /// Republish the whole queue, which keeps its order.
    Rotate,
}

impl Keep {
    pub(super) async fn choose(
        client: &Client,
        link: &dyn Link,
        settings: &Settings,
    ) -> Result<Self> {
        let queue = &*settings.from;
        let queue_type = link.queue_type(queue).await?;
        if matches!(queue_type, Some(QueueType::Classic | QueueType::Stream)) {
            return Ok(Self::Requeue);
        }
        let takes_all = !settings.dry_run && settings.filter.is_none();
        let keep = if !holds_failures(queue) {
            // Republishing reorders a work queue, so it is the last resort there.
            let limit = hazard::delivery_limit(link, queue).await?.unwrap_or(u32::MAX);
            Self::RequeueUpTo(limit.min(DEFAULT_DELIVERY_LIMIT).div_ceil(2))
        } else if takes_all || queue_type.is_none() {
            Self::RequeueUpTo(1)
        } else {
            Self::Rotate
        };
        // A plain discard has to work during a resource alarm, when nothing can be published.
        if queue_type.is_none() || takes_all && settings.into.is_none() {
            return Ok(keep);
        }
        match check_publishing(client, queue).await {
            Ok(()) => Ok(keep),
            Err(_) if settings.allow_requeue => Ok(Self::Requeue),
            Err(error) => Err(error),
        }
    }

    pub(super) fn republishes(self, delivery: &Delivery) -> bool {
        match self {
            Self::Requeue => false,
            Self::RequeueUpTo(most) => {
                let count = delivery.properties.headers.others().get(DELIVERY_COUNT);
                count.and_then(|count| count.as_i64()).unwrap_or(0) >= most.into()
            }
            Self::Rotate => true,
        }
    }
}

/// Finds out whether this client can republish, before any message is touched.
async fn check_publishing(client: &Client, queue: &str) -> Result<()> {
    // No queue has an empty name, so the broker returns this message.
    let probe = to_queue("", Properties::default(), Bytes::new());
    match client.publish(Arc::new(probe)).await {
        Err(cause) if cause.kind() != ErrorKind::Unroutable => {
            let text = format!(
                "cannot read quorum queue {queue:?} without using up its delivery limit: that needs \
                 write permission on the default exchange and a broker that accepts publishes; \
                 `allow_requeue()` (CLI: --force) reads it anyway"
            );
            Err(Error::new(cause.kind(), text).with_queue(queue).with_source(cause))
        }
        _ => Ok(()),
    }
}

/// The same message for the tail of `queue`. `CC` would route it to other queues as well, and the
/// broker refuses another user's id.
pub(super) fn republished(queue: &str, delivery: &Delivery, frame_max: Option<usize>) -> Outgoing {
    let mut properties = Properties { user_id: None, ..delivery.properties.clone() };
    for name in ["CC", "BCC", DELIVERY_COUNT, "x-acquired-count"] {
        properties.headers.others_mut().remove(name);
    }
    if let Some(original) = Destination::of_queued(delivery, queue) {
        original.record(&mut properties, frame_max);
    }
    to_queue(queue, properties, delivery.body.clone())
}

fn to_queue(queue: &str, properties: Properties, body: Bytes) -> Outgoing {
    Outgoing {
        exchange: "".into(),
        routing_key: queue.into(),
        mandatory: true,
        is_copy: true,
        properties,
        body,
    }
}
