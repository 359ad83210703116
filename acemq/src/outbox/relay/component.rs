//! Health reporting and shutdown of a relay.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::Instant;

use super::{RelayState, task::Core};
use crate::{
    error::{Error, ErrorKind, Result},
    runtime::{Component, ComponentKind, Condition, Report},
    util::BoxFuture,
};

/// A relay whose records wait longer than this is behind.
const BEHIND: Duration = Duration::from_secs(60);

impl Component for Core {
    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let was_closed = self.lifecycle.abort.is_cancelled();
            self.lifecycle.shutdown(deadline).await;
            // A relay that drains on demand has no task to write its marks.
            if !was_closed && !self.lifecycle.has_timed_out() {
                self.lifecycle.until_deadline(self.write_to_the_end()).await;
            }
            self.lifecycle.abort.cancel();
            // A relay that was only waiting for its store has nothing to drain.
            let is_drained = !self.sending.load(Ordering::SeqCst);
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
        if self.lifecycle.is_closing() {
            return None;
        }
        let lag = Duration::from_millis(self.lag.load(Ordering::Relaxed));
        let condition = match &*self.state.borrow() {
            RelayState::Stopped if self.lifecycle.is_finished() => Condition::Exited,
            // Made for draining on demand.
            RelayState::Stopped => return None,
            RelayState::Failing { reason } => {
                Condition::Degraded(format!("failing to relay records: {reason}"))
            }
            RelayState::Active | RelayState::Starting if lag > BEHIND => {
                let behind =
                    format!("behind: the last published record waited {} s", lag.as_secs());
                Condition::Degraded(match &*self.stuck.borrow() {
                    Some(stuck) => format!("{behind}; {stuck}"),
                    None => behind,
                })
            }
            RelayState::StandingBy => {
                Condition::Up(Some("standing by: another relay is active".to_owned()))
            }
            RelayState::Active | RelayState::Starting => {
                self.stuck.borrow().clone().map_or(Condition::Up(None), Condition::Degraded)
            }
        };
        Some(Report::new(ComponentKind::OutboxRelay, &self.settings.name, condition))
    }

    fn in_flight(&self) -> Option<String> {
        self.is_running().then(|| format!("the outbox relay \"{}\"", self.settings.name))
    }
}
