//! How a message that was read stays in its queue.
//!
//! A quorum queue counts every requeue against its delivery limit, and a policy can set a limit that
//! AMQP does not reveal. Republishing the message to the same queue starts a new count.
//!
//! A quorum queue delivers by priority, so a copy can overtake messages that are still unread. A pass
//! therefore [marks](Mark) its copies.
//!
//! A full dead-letter queue may refuse a copy. The message is then requeued instead, until it has used half
//! of its delivery limit, and after that the pass fails.
//!
//! A delay queue is different, because republishing restarts a message's wait. Its messages are all
//! requeued in one step. RabbitMQ 4.0 to 4.2 count that against the delivery limit. At the limit they
//! return to their queue early, and its consumer delays them again for the rest of their time.

use std::sync::Arc;

use bytes::Bytes;

use super::{coverage::incomplete, safety::Source, settings::Settings};
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    handler::{Destination, copies::to_queue},
    topology::holds_failures,
    transport::{Delivery, Outgoing, Properties, QueueType, properties_frame_len},
};

const DELIVERY_COUNT: &str = "x-delivery-count";
const MARK: &str = "x-acemq-pass";

/// RabbitMQ 4's default.
const DEFAULT_DELIVERY_LIMIT: u32 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keep {
    /// Hold the message unacknowledged, and requeue it when the pass ends.
    Requeue,
    /// Requeue the message, but republish it once it has been requeued this many times.
    RequeueUpTo(u32),
    /// Republish the whole queue, behind any message that arrives meanwhile.
    Rotate,
    /// Hold every message of a quorum delay queue, and requeue them in one step.
    Together,
}

impl Keep {
    pub(super) async fn choose(
        client: &Client,
        settings: &Settings,
        source: Source,
        total: u64,
    ) -> Result<Self> {
        let queue = &*settings.from;
        let queue_type = source.queue_type;
        if queue_type == Some(QueueType::Classic) {
            return Ok(Self::Requeue);
        }
        let takes_all = !settings.dry_run && settings.filter.is_none();
        if source.is_delay_queue {
            return match u16::try_from(total) {
                Ok(_) => Ok(Self::Together),
                Err(_) if takes_all && settings.limit >= total => Ok(Self::Requeue),
                Err(_) => Err(too_long(queue, total)),
            };
        }
        let keep = if !holds_failures(queue) {
            // Republishing reorders a work queue, so it is the last resort there.
            let limit = source.declared_delivery_limit.unwrap_or(u32::MAX);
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
            Err(_) if source.may_requeue => Ok(Self::Requeue),
            Err(error) => Err(error),
        }
    }

    pub(super) fn republishes(self, delivery: &Delivery) -> bool {
        match self {
            Self::Requeue | Self::Together => false,
            Self::RequeueUpTo(most) => delivery_count(delivery) >= most.into(),
            Self::Rotate => true,
        }
    }
}

fn too_long(queue: &str, total: u64) -> Error {
    let why = format!(
        "it has {total}, and reading more than {} would delay some; it can only be moved or \
         discarded whole, without a filter or limit",
        u16::MAX
    );
    incomplete(queue, &why)
}

/// Identifies the copies that one pass has published to the queue that it reads.
pub(super) struct Mark(String);

impl Mark {
    pub(super) fn new() -> Self {
        Self(uuid::Uuid::new_v4().simple().to_string())
    }

    /// Marks a copy, unless that would make its headers too large to publish.
    pub(super) fn put(&self, copy: &mut Properties, frame_max: Option<usize>) {
        copy.headers.others_mut().insert(MARK.to_owned(), self.0.as_str().into());
        if frame_max.is_some_and(|frame_max| properties_frame_len(copy) > frame_max) {
            copy.headers.others_mut().remove(MARK);
        }
    }

    /// Removes the mark of any pass, so that no caller sees it. Returns whether it was this one.
    pub(super) fn take(&self, delivery: &mut Delivery) -> bool {
        let mark = delivery.properties.headers.others_mut().remove(MARK);
        mark.is_some_and(|mark| mark.as_str() == Some(&self.0))
    }
}

/// How often a message that cannot be republished may be requeued: half of the delivery limit.
pub(super) fn max_requeues(declared_limit: Option<u32>) -> u32 {
    declared_limit.unwrap_or(DEFAULT_DELIVERY_LIMIT).div_ceil(2)
}

pub(super) fn delivery_count(delivery: &Delivery) -> i64 {
    let count = delivery.properties.headers.others().get(DELIVERY_COUNT);
    count.and_then(|count| count.as_i64()).unwrap_or(0)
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
    let mut properties = Properties { user_id: None, ..Properties::clone(&delivery.properties) };
    for name in ["CC", "BCC", DELIVERY_COUNT, "x-acquired-count"] {
        properties.headers.others_mut().remove(name);
    }
    if let Some(original) = Destination::of_queued(delivery, queue) {
        original.record(&mut properties, frame_max);
    }
    to_queue(queue, properties, delivery.body.clone())
}
