//! Health reporting and shutdown of a relay.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::Instant;

use super::{RelayState, task::Core};
use crate::{
    connection::{ComponentKind, Condition, Part, Report},
    error::{Error, ErrorKind, Result},
    transport::BoxFuture,
};

/// A relay whose records wait longer than this is behind.
const BEHIND: Duration = Duration::from_secs(60);

impl Part for Core {
    fn stop(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let was_closed = self.cut_off.is_cancelled();
            self.closing.cancel();
            let ended = async {
                if self.is_running() {
                    self.ended.cancelled().await;
                } else {
                    self.write_to_the_end().await;
                }
            };
            // Past the deadline the batch in hand is left to its lease.
            let finished = tokio::time::timeout_at(deadline, ended).await.is_ok();
            self.cut_off.cancel();
            // A relay that was only waiting for its store has nothing to drain.
            let is_drained = finished || !self.sending.load(Ordering::SeqCst);
            // A concurrent close can end the task before it has written its marks.
            if was_closed || (is_drained && self.notes.is_empty()) {
                return Ok(());
            }
            let text = format!(
                "close outbox relay {:?}: the drain timeout expired while waiting for the broker \
                 or the store; unmarked records are published again after their lease expires",
                self.settings.name
            );
            Err(Error::new(ErrorKind::Timeout, text))
        })
    }

    fn report(&self) -> Option<Report> {
        if self.closing.is_cancelled() {
            return None;
        }
        let lag = Duration::from_millis(self.lag.load(Ordering::Relaxed));
        let condition = match &*self.state.borrow() {
            RelayState::Stopped if self.ended.is_cancelled() => Condition::Ended,
            // Made for draining on demand.
            RelayState::Stopped => return None,
            RelayState::Failing { reason } => {
                Condition::HeldUp(format!("failing to relay records: {reason}"))
            }
            RelayState::Active | RelayState::Starting if lag > BEHIND => Condition::HeldUp(
                format!("behind: the last published record waited {} s", lag.as_secs()),
            ),
            RelayState::StandingBy => {
                Condition::Works(Some("standing by: another relay is active".to_owned()))
            }
            RelayState::Active | RelayState::Starting => {
                self.stuck.borrow().clone().map_or(Condition::Works(None), Condition::HeldUp)
            }
        };
        Some(Report::new(ComponentKind::OutboxRelay, &self.settings.name, condition))
    }

    fn in_hand(&self) -> Option<String> {
        self.is_running().then(|| format!("the outbox relay \"{}\"", self.settings.name))
    }
}
