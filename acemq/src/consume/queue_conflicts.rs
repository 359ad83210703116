//! Refuses a queue whose arguments would break a consumer's order, or drop the messages that it holds.
//!
//! A subscription's queue is checked before it is declared, and any other before its consumer subscribes.

use super::settings::Settings;
use crate::{
    error::{ErrorKind, Result},
    handler::OnFailure,
    topology::{declaration_of, drops_at_delivery_limit, has_competing_consumers},
    transport::QueueSpec,
};

const DROPS_HELD_MESSAGES: &str = "its quorum queue has a delivery limit but no dead-letter \
    exchange, so a few restarts would drop a failing message and those behind it; declare a new queue \
    with `dead_letters()`, or set a dead-letter exchange by policy and add \
    `assume_dead_letter_policy()` to the consumer";
const COMPETES: &str = "its queue has no single active consumer, so a second replica, even during a \
    deploy, would handle a key's messages out of order; declare a new queue with `ordered()`, or add \
    `assume_single_consumer()` to the consumer if two never run at once";

impl Settings {
    /// Whether a failing message stays unacknowledged, so that restarts count against its delivery limit.
    pub(super) fn holds_failures(&self) -> bool {
        self.is_ordered() || self.on_failure.is_some_and(OnFailure::is_forever)
    }

    fn needs_dead_letters(&self) -> bool {
        self.holds_failures() && !self.assumes_dead_letter_policy
    }

    fn needs_single_active_consumer(&self) -> bool {
        self.is_ordered() && !self.assumes_single_consumer
    }

    /// `gains_dead_letters` says that the declaration will add a dead-letter exchange to `queue`.
    pub(super) fn conflict_with_queue(
        &self,
        queue: &QueueSpec,
        gains_dead_letters: bool,
    ) -> Option<&'static str> {
        if self.needs_dead_letters() && !gains_dead_letters && drops_at_delivery_limit(queue) {
            return Some(DROPS_HELD_MESSAGES);
        }
        let competes = has_competing_consumers(queue, self.exclusive);
        (self.needs_single_active_consumer() && competes).then_some(COMPETES)
    }

    /// Checks the existing queue, also if another client has declared it.
    pub(super) async fn check_queue(&self) -> Result<()> {
        if !self.needs_dead_letters() && !self.needs_single_active_consumer() {
            return Ok(());
        }
        let queue = declaration_of(&self.client, &self.queue).await?;
        match queue.and_then(|queue| self.conflict_with_queue(&queue, false)) {
            Some(why) => Err(self.error(ErrorKind::Config, "start", why)),
            None => Ok(()),
        }
    }
}
