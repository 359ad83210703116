//! The state, counters, health and failure log of a relay.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::sync::watch;

use crate::{
    error::{Error, ErrorKind},
    outbox::traits::StuckRecord,
    runtime::{Backoff, Condition, Lifecycle, RecentFault},
    util::sync::Mutex,
};

/// A relay with a higher lag is degraded.
const MAX_HEALTHY_LAG: Duration = Duration::from_secs(60);

/// Longer than the retry delays of a record with the default number of attempts.
const REFUSAL_REPORTED_FOR: Duration = Duration::from_secs(300);

/// Replicas take turns at the records, and each slow claim takes a lease.
const SLOW_CLAIM_REPORTED_LEASES: u32 = 5;

/// Health reports count stuck records up to this number.
pub(super) const MAX_STUCK: usize = 100;

/// The backoff after a failed pass. It starts at the poll interval if that is shorter.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The state of a relay's background task, from [`OutboxRelay::state`](super::OutboxRelay::state).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RelayState {
    /// Not started, or closed.
    Stopped,
    /// Started; the first poll is in progress.
    Starting,
    /// Polling for records and publishing them.
    Active,
    /// Waiting to take over from the active relay, in an ordered mode. Health is degraded while a
    /// record has waited for longer than the lease.
    StandingBy,
    /// The broker or the store failed. The relay retries with exponential backoff, without using up
    /// any record's attempts. An ordered relay stays in this state until its successor has published
    /// the backlog, or has had time to fail too.
    Failing {
        /// The most recent error.
        reason: String,
    },
}

pub(super) struct Status {
    pub(super) state: watch::Sender<RelayState>,
    pub(super) published: AtomicU64,
    pub(super) failed: AtomicU64,
    /// The age of the last published record, or 0 once the outbox is empty.
    lag_millis: AtomicU64,
    /// The age of the oldest record in a standby's last sample, if it exceeds the lease.
    overdue: Mutex<Option<Duration>>,
    /// Describes the stuck records that the last check found.
    stuck: Mutex<Option<String>>,
    /// A record that has failed again, unless another was published since.
    pub(super) refusal: RecentFault,
    /// A claim that outlasted its lease, until a record is published or none is due. An empty claim
    /// does not end it, because the records may be held by that claim, or by another relay's slow one.
    pub(super) slow_claim: RecentFault,
}

impl Status {
    pub(super) fn new(lease: Duration) -> Self {
        Self {
            state: watch::Sender::new(RelayState::Stopped),
            published: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            lag_millis: AtomicU64::new(0),
            overdue: Mutex::default(),
            stuck: Mutex::default(),
            refusal: RecentFault::lasting(REFUSAL_REPORTED_FOR),
            slow_claim: RecentFault::lasting(lease.saturating_mul(SLOW_CLAIM_REPORTED_LEASES)),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        *self.state.borrow() != RelayState::Stopped
    }

    /// Notifies subscribers only if the state changes.
    pub(super) fn set_state(&self, state: RelayState) {
        self.state.send_if_modified(|current| {
            let changes = *current != state;
            if changes {
                *current = state;
            }
            changes
        });
    }

    pub(super) fn set_lag(&self, lag: Duration) {
        let millis = u64::try_from(lag.as_millis()).unwrap_or(u64::MAX);
        self.lag_millis.store(millis, Ordering::Relaxed);
    }

    pub(super) fn set_overdue(&self, age: Option<Duration>) {
        *self.overdue.lock() = age;
    }

    pub(super) fn set_stuck(&self, records: &[StuckRecord]) {
        *self.stuck.lock() = records.first().map(|StuckRecord { id, last_error, .. }| {
            let which = match records.len() {
                1 => format!("record {id:?} is stuck"),
                count @ ..=MAX_STUCK => format!("{count} records are stuck, including {id:?}"),
                _ => format!("more than {MAX_STUCK} records are stuck, including {id:?}"),
            };
            format!("{which}: {}", last_error.as_deref().unwrap_or("no reason is recorded"))
        });
    }

    /// The relay's health, or `None` if it only drains on demand.
    pub(super) fn condition(&self, lifecycle: &Lifecycle) -> Option<Condition> {
        let lag = Duration::from_millis(self.lag_millis.load(Ordering::Relaxed));
        Some(match &*self.state.borrow() {
            RelayState::Stopped if lifecycle.is_finished() => Condition::Exited,
            RelayState::Stopped => return None,
            RelayState::Failing { reason } => {
                Condition::Degraded(format!("failing to relay records: {reason}"))
            }
            RelayState::Active | RelayState::Starting if lag > MAX_HEALTHY_LAG => {
                let behind =
                    format!("behind: the last published record waited {} s", lag.as_secs());
                Condition::Degraded(match &*self.stuck.lock() {
                    Some(stuck) => format!("{behind}; {stuck}"),
                    None => behind,
                })
            }
            RelayState::StandingBy => match *self.overdue.lock() {
                Some(age) => Condition::Degraded(format!(
                    "standing by, but the active relay has left a record unpublished for {} s; if \
                     its own health names no cause, it may be frozen, so restart it",
                    age.as_secs()
                )),
                None => Condition::Up(Some("standing by: another relay is active".to_owned())),
            },
            RelayState::Active | RelayState::Starting => {
                let stuck = self.stuck.lock().clone().map(Condition::Degraded);
                self.slow_claim
                    .condition()
                    .or(stuck)
                    .or_else(|| self.refusal.condition())
                    .unwrap_or(Condition::Up(None))
            }
        })
    }
}

/// Backoff and logging for consecutive failures. Repeats of an error kind are logged at debug
/// level, so that a long outage does not flood the log.
pub(super) struct FailureBackoff {
    poll: Duration,
    backoff: Backoff,
    last_kind: Option<ErrorKind>,
}

impl FailureBackoff {
    pub(super) fn new(poll: Duration) -> Self {
        Self { poll, backoff: Backoff::new(poll.min(MIN_BACKOFF), MAX_BACKOFF), last_kind: None }
    }

    /// Logs a failure and returns the delay before the next attempt.
    pub(super) fn on_failure(&mut self, error: &Error, has_unwritten_marks: bool) -> Duration {
        let pause = self.backoff.next_delay();
        if self.last_kind.replace(error.kind()) == Some(error.kind()) {
            tracing::debug!(%error, ?pause, "the outbox relay failed again");
        } else {
            tracing::warn!(
                %error,
                has_unwritten_marks,
                "the outbox relay failed; retrying with exponential backoff, without republishing \
                 unmarked records"
            );
        }
        pause
    }

    pub(super) fn reset(&mut self) {
        if self.last_kind.is_some() {
            tracing::info!("the outbox relay recovered");
        }
        *self = Self::new(self.poll);
    }
}
