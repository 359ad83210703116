//! A failed message whose copy is in `{queue}.failures`, while its dead-letter queue is unavailable.
//!
//! Its failure has been reported, so it must neither run again nor be copied again. It waits in its
//! own queue with its reason and a mark. The mark repeats the time of failure, which every release
//! drops or replaces in a copy. So it expires if a release that does not know it runs the message.

use crate::{
    envelope::{FAILED_AT, REPORTED},
    handler::{Received, Verdict, priority},
    topology::holds_failures,
    transport::Outgoing,
    util::clock::epoch_millis,
};

pub(super) fn is_marked(received: &Received) -> bool {
    let headers = &received.properties.headers;
    headers.get(REPORTED).is_some_and(|at| headers.get(FAILED_AT) == Some(at))
}

pub(super) fn mark(copy: &mut Outgoing, received: &Received) {
    let now = epoch_millis(received.clock.time_of_day());
    for name in [FAILED_AT, REPORTED] {
        copy.properties.headers.insert(name.to_owned(), now.into());
    }
}

/// The copy of `letter` that waits at the tail of `queue`.
pub(super) fn copy(received: &Received, letter: &Outgoing, queue: &str) -> Outgoing {
    let mut copy = Outgoing { routing_key: queue.into(), ..letter.clone() };
    priority::demote(&mut copy.properties);
    mark(&mut copy, received);
    copy
}

/// Dead-letters a marked message with its reason, unless the broker has done so already.
pub(super) fn verdict(received: &Received) -> Option<Verdict> {
    let is_waiting = is_marked(received) && !holds_failures(&received.queue);
    is_waiting.then(|| Verdict::Invalid(received.envelope.error().unwrap_or_default().to_owned()))
}
