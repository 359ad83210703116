//! The deadline of a message with an expiration.
//!
//! The broker enforces an expiration only until the first delivery. The consumer turns it into a
//! deadline, which counts from that delivery, because the time in the queue could be read only from
//! the publisher's clock.
//!
//! Retries, forwarded copies and a step's outputs have that deadline in a header, which consumers
//! enforce. The broker would drop a copy with an expiration in a queue without a dead-letter exchange.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{message::Received, verdict::Verdict};
use crate::{
    envelope::{self, EXPIRED, EXPIRES_AT, Headers, deaths},
    topology::{holds_failures, names::delay_of},
    util::clock::{epoch_millis, from_epoch_millis},
};

impl Received {
    /// The deadline. A dead letter has none, because that would hide it from its reader.
    pub(crate) fn read_expiry(&self) -> Option<SystemTime> {
        let headers = self.properties.headers.others();
        let deadline = match self.properties.expiration() {
            Some(_) if headers.contains_key(EXPIRED) => UNIX_EPOCH,
            // Zero asks for an immediate delivery, which has happened.
            Some(left) if left.is_zero() => return None,
            Some(left) => (self.clock.time_of_day() - self.arrived.elapsed()).checked_add(left)?,
            // The replays of older releases and of other libraries keep the header.
            None => envelope::integer(headers, EXPIRES_AT)
                .filter(|_| self.envelope.replayed().count == 0 && !self.is_dead_lettered())
                .and_then(from_epoch_millis)?,
        };
        (!holds_failures(&self.queue)).then_some(deadline)
    }

    /// Whether the broker has dead-lettered the message into this queue. It has only been delayed if it
    /// comes from a delay queue, or returns to a queue that has forwarded it.
    fn is_dead_lettered(&self) -> bool {
        let last = deaths(self.properties.headers.others()).next();
        let source = last.and_then(|death| death.get("queue")?.as_str());
        source.is_some_and(|queue| delay_of(queue).is_none())
            && self.envelope.forwards_from(&self.queue).is_none()
    }

    /// Adds the deadline to the headers of a copy or an output.
    pub(crate) fn put_deadline(&self, headers: &mut Headers) {
        if let Some(deadline) = self.expires_at {
            headers.insert(EXPIRES_AT.to_owned(), epoch_millis(deadline).into());
        }
    }

    /// The time until the deadline; [`Duration::MAX`] if there is none.
    pub(crate) fn time_left(&self) -> Duration {
        let Some(deadline) = self.expires_at else { return Duration::MAX };
        deadline.duration_since(self.clock.time_of_day()).unwrap_or_default()
    }

    /// Refuses a message whose deadline has passed.
    pub(crate) fn check_expiry(&self) -> Result<(), Verdict> {
        if self.time_left().is_zero() {
            return Err(Verdict::Fatal("its expiration passed while it waited".to_owned()));
        }
        Ok(())
    }
}
