//! The deadline of a message with an expiration.
//!
//! The broker enforces an expiration only until the first delivery, and a delay queue would remove it.
//! The consumer therefore turns it into a deadline, which its retries keep. That counts from the
//! delivery, because the time in the queue could be read only from the publisher's clock.
//!
//! A forwarded copy or a step's output has not waited, so another host's clock must not expire it. It
//! gets the time that is left as its own expiration.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{message::Received, verdict::Verdict};
use crate::{
    envelope::{self, EXPIRED, EXPIRES_AT, Headers, deaths, remaining_expiration},
    util::clock::{epoch_millis, from_epoch_millis},
};

/// The longest expiration that an outbox record can have, about 49 days.
const MAX_EXPIRATION: Duration = Duration::from_millis(u32::MAX as u64);

impl Received {
    /// The deadline of a message that has just been delivered.
    pub(crate) fn read_expiry(&self) -> Option<SystemTime> {
        let headers = self.properties.headers.others();
        match self.properties.expiration() {
            Some(_) if headers.contains_key(EXPIRED) => Some(UNIX_EPOCH),
            // Zero asks for an immediate delivery, which has happened.
            Some(left) if left.is_zero() => None,
            Some(left) => self.clock.time_of_day().checked_add(left),
            // The replay of an older release keeps the header.
            None => envelope::integer(headers, EXPIRES_AT)
                .filter(|_| self.envelope.replayed().count == 0 && !self.is_dead_forward())
                .and_then(from_epoch_millis),
        }
    }

    /// Whether the broker has dead-lettered a forwarded copy into this queue, whose reader must see it.
    /// A copy that returns to the queue that has forwarded it has only been delayed.
    fn is_dead_forward(&self) -> bool {
        let last = deaths(self.properties.headers.others()).next();
        last.is_some_and(|death| death.contains_key("original-expiration"))
            && self.envelope.forwards_from(&self.queue).is_none()
    }

    /// Adds the deadline to a copy that may pass a delay queue.
    pub(crate) fn put_deadline(&self, headers: &mut Headers) {
        if let Some(deadline) = self.expires_at {
            headers.insert(EXPIRES_AT.to_owned(), epoch_millis(deadline).into());
        }
    }

    /// The expiration of a message that passes this one on. If it is late, its `headers` get a mark.
    pub(crate) fn onward_expiration(&self, headers: &mut Headers) -> Option<String> {
        let left = self.expires_at?.duration_since(self.clock.time_of_day()).unwrap_or_default();
        (left <= MAX_EXPIRATION).then(|| remaining_expiration(left, headers))
    }

    /// The verdict on a message whose deadline has passed.
    pub(crate) fn expiry_verdict(&self) -> Option<Verdict> {
        let is_late = self.expires_at? < self.clock.time_of_day();
        is_late.then(|| Verdict::Fatal("its expiration passed while it waited".to_owned()))
    }
}
