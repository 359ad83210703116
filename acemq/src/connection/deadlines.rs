//! How long a publish may wait for a confirm, and for a blocked connection.
//!
//! A message that times out is still written, so resending it only lengthens a slow broker's backlog.
//! The library's own messages therefore keep waiting while the broker confirms those ahead of them.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::transport::{Link, Outgoing};

/// Who handles a message's timeout.
#[derive(Clone, Copy, Default)]
pub(super) enum Sender {
    /// The application, which gets the error.
    User,
    /// The library, which sends the message again.
    #[default]
    Library,
}

/// The time that a sequence of messages may wait. After one has failed, the following ones do not
/// wait until one succeeds, so that their timeouts do not add up.
#[derive(Default)]
pub(crate) struct WaitBudget {
    pub(super) is_exhausted: bool,
    pub(super) sender: Sender,
}

impl WaitBudget {
    /// For the application's sends. They share one `blocked_timeout` per block, so that callers do
    /// not pile up during a long alarm. The library's own messages each get the full timeout,
    /// because failing them sooner would use up the delivery limit of their originals.
    pub(crate) fn user() -> Self {
        Self { is_exhausted: false, sender: Sender::User }
    }

    pub(super) fn allow(&self, timeout: Duration) -> Duration {
        if self.is_exhausted { Duration::ZERO } else { timeout }
    }

    pub(super) fn blocked_deadline(&self, blocked_timeout: Duration) -> BlockedDeadline {
        BlockedDeadline { timeout: self.allow(blocked_timeout), sender: self.sender, until: None }
    }
}

/// Limits the time that one message waits for its confirm, or for the permit that another frees.
pub(super) struct ConfirmDeadline {
    timeout: Duration,
    sender: Sender,
    extended: Option<Instant>,
}

impl ConfirmDeadline {
    pub(super) fn new(timeout: Duration, sender: Sender) -> Self {
        Self { timeout, sender, extended: None }
    }

    /// Returns the end of the next wait: that of an extension, or else a full timeout from now.
    pub(super) fn restart(&mut self) -> Instant {
        self.extended.take().unwrap_or_else(|| Instant::now() + self.timeout)
    }

    /// Extends a deadline that has expired while the message was waiting its turn, and returns
    /// whether it did. Only so many messages are ahead of it, which bounds the wait.
    pub(super) fn extend(&mut self, link: &dyn Link, message: &Arc<Outgoing>) -> bool {
        let last_confirm = match self.sender {
            Sender::User => None,
            Sender::Library => link.last_confirm_ahead_of(message),
        };
        let deadline = last_confirm.map(|confirmed_at| confirmed_at + self.timeout);
        self.extended = deadline.filter(|deadline| *deadline > Instant::now());
        self.extended.is_some()
    }
}

/// Limits the total time that one message waits for a blocked connection.
pub(super) struct BlockedDeadline {
    timeout: Duration,
    sender: Sender,
    until: Option<Instant>,
}

impl BlockedDeadline {
    /// The first block that the message meets fixes the deadline.
    pub(super) fn until(&mut self, blocked_since: Instant) -> Instant {
        let start = match self.sender {
            Sender::User => blocked_since,
            Sender::Library => Instant::now(),
        };
        // Failing without a wait would let a caller's retry loop starve the connection's task.
        let earliest = Instant::now() + self.timeout.min(Duration::from_millis(10));
        *self.until.get_or_insert_with(|| earliest.max(start + self.timeout))
    }
}
