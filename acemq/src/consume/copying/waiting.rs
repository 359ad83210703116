//! The headers of a message that waits for its retry.
//!
//! They show an operator why it waits, and until when. They also let a requested delay pass through
//! several delay queues: a message that returns early waits again for the rest.
//!
//! They count only beside the time of failure, which every release and every replay drops from a copy.
//! So they expire if a release that does not know them runs the message.

use std::time::{Duration, SystemTime};

use crate::{
    envelope::{self, FAILED_AT, RETRY_AT, RETRY_REASON, RETRY_REMAINING},
    handler::{Received, copies},
    transport::{Properties, properties_frame_len},
    util::clock::{epoch_millis, from_epoch_millis},
};

pub(super) struct Waiting<'a> {
    pub(super) reason: &'a str,
    failed_at: SystemTime,
    /// The length of the wait from now.
    pub(super) delay: Duration,
    due_at: SystemTime,
}

impl<'a> Waiting<'a> {
    pub(super) fn new(received: &Received, reason: &'a str, delay: Duration) -> Self {
        let failed_at = received.clock.time_of_day();
        Self { reason, failed_at, delay, due_at: failed_at + delay }
    }

    /// The rest of a message's wait, if it has returned early.
    pub(super) fn of_early(received: &'a Received) -> Option<Self> {
        let headers = received.properties.headers.others();
        let time = |name| envelope::integer(headers, name).and_then(from_epoch_millis);
        let (due_at, failed_at) = (time(RETRY_AT)?, time(FAILED_AT)?);
        let mut delay = due_at.duration_since(received.clock.time_of_day()).ok()?;
        // The time in delay queues has passed, even if this clock is behind the one that set the due
        // time. Only a delivery limit, which reading the queue can reach, cuts that time short.
        let cause =
            envelope::deaths(headers).next().and_then(|death| death.get("reason")?.as_str());
        if cause != Some("delivery_limit") {
            let remaining = u64::try_from(envelope::integer(headers, RETRY_REMAINING)?).ok()?;
            delay = delay.min(Duration::from_millis(remaining));
        }
        let reason = headers.get(RETRY_REASON).and_then(|reason| reason.as_str());
        Some(Self { reason: reason.unwrap_or_default(), failed_at, delay, due_at })
    }

    /// Whether the whole wait, from the failure on, is longer than `time`.
    pub(super) fn outlasts(&self, time: Duration) -> bool {
        self.due_at.duration_since(self.failed_at).is_ok_and(|whole| whole > time)
    }

    /// Marks a copy that will have waited for `covered` when it returns. A frame without room for
    /// the headers gets none, because an early retry is better than a dead letter.
    pub(super) fn write(
        &self,
        properties: &mut Properties,
        covered: Duration,
        frame_max: Option<usize>,
    ) {
        let remaining = self.delay.saturating_sub(covered).as_nanos().div_ceil(1_000_000);
        let remaining = Some(i64::try_from(remaining).unwrap_or(i64::MAX)).filter(|left| *left > 0);
        let numbers = [
            (FAILED_AT, Some(epoch_millis(self.failed_at))),
            // Rounded up, so that the message is never early.
            (RETRY_AT, Some(epoch_millis(self.due_at + Duration::from_nanos(999_999)))),
            (RETRY_REMAINING, remaining),
        ];
        for (name, number) in numbers {
            properties.headers.others_mut().extend(number.map(|it| (name.to_owned(), it.into())));
        }
        if frame_max.is_some_and(|frame_max| properties_frame_len(properties) > frame_max) {
            for (name, _) in numbers {
                properties.headers.remove(name);
            }
            return;
        }
        copies::put_reason(properties, RETRY_REASON, self.reason, frame_max);
    }
}
