//! A request's deadline, and the warning about requests that have missed it.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::{
    envelope::{self, DEADLINE, rfc3339_millis},
    handler::Received,
    util::{clock::from_epoch_millis, sync::Mutex},
};

/// How far a responder's clock may be ahead of the requester's without skipping a live request.
const CLOCK_SKEW: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A replayed request has none, because the operator wants it handled anyway.
fn deadline(request: &Received) -> Option<SystemTime> {
    let millis = envelope::integer(request.properties.headers.others(), DEADLINE)?;
    from_epoch_millis(millis).filter(|_| request.envelope.replayed().count == 0)
}

/// The time until the request is abandoned; `None` if it never is.
pub(super) fn time_left(request: &Received) -> Option<Duration> {
    let abandoned_at = deadline(request)?.checked_add(CLOCK_SKEW)?;
    Some(abandoned_at.duration_since(request.clock.time_of_day()).unwrap_or_default())
}

/// Whether the request's caller has timed out.
pub(super) fn is_abandoned(request: &Received) -> bool {
    time_left(request).is_some_and(|left| left.is_zero())
}

/// Logs skipped requests. A backlog and a wrong clock look the same here, so it names both.
#[derive(Debug, Default)]
pub(super) struct SkipLog {
    last_warning: Mutex<Option<Instant>>,
}

impl SkipLog {
    pub(super) fn record(&self, request: &Received) {
        let (queue, message_id) = (&request.queue, request.envelope.id());
        if !self.take_warning() {
            tracing::debug!(%queue, message_id, "skipping a request whose caller has timed out");
            return;
        }
        tracing::warn!(
            %queue, message_id,
            origin = request.envelope.origin(),
            requester_deadline = deadline(request).and_then(rfc3339_millis),
            responder_time = rfc3339_millis(request.clock.time_of_day()),
            "skipping requests whose deadline has passed; unless they waited in a backlog, \
             synchronize the clocks of the requester and this responder"
        );
    }

    /// Whether a warning is due. If so, the next one is not due for an interval.
    fn take_warning(&self) -> bool {
        let mut last = self.last_warning.lock();
        let is_due = last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
