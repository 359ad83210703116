//! The deadline of a message with an expiration.
//!
//! The broker enforces an expiration only until the first delivery, and a delay queue would remove it.
//! The consumer therefore turns it into a deadline, which its retries keep. That counts from the
//! delivery, because the time in the queue could be read only from the publisher's clock.

use std::time::{SystemTime, UNIX_EPOCH};

use super::{message::Received, verdict::Verdict};
use crate::{
    envelope::{self, EXPIRED, EXPIRES_AT},
    util::clock::from_epoch_millis,
};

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
                .filter(|_| self.envelope.replayed().count == 0)
                .and_then(from_epoch_millis),
        }
    }

    /// The verdict on a message whose deadline has passed.
    pub(crate) fn expiry_verdict(&self) -> Option<Verdict> {
        let is_late = self.expires_at? < self.clock.time_of_day();
        is_late.then(|| Verdict::Rejected("its expiration passed while it waited".to_owned()))
    }
}
