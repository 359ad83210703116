//! The observable state of a connection.

use tokio::sync::watch;

use crate::telemetry::ConnectionLabel;

/// The state of one of a client's two broker connections.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionState {
    /// Not connected yet. See [`connect_lazy`](crate::connect_lazy).
    Idle,
    /// Connected and not blocked.
    Connected,
    /// Connected, but blocked by a memory or disk alarm. Holds the broker's reason.
    Blocked(String),
    /// Lost, with the reason. [`Recovering`](Self::Recovering) follows immediately, so this state
    /// is rarely seen outside [`Client::events`](crate::Client::events).
    Lost(String),
    /// Reconnecting.
    Recovering {
        /// The number of the next attempt, starting at 1.
        attempt: u32,
        /// Why it was lost, or why the last attempt failed.
        reason: String,
    },
    /// Closed by [`Client::close`](crate::Client::close).
    Closed,
}

impl ConnectionState {
    /// The state under which metrics count the connection.
    pub(super) fn label(&self) -> Option<ConnectionLabel> {
        match self {
            Self::Idle => Some(ConnectionLabel::Idle),
            Self::Connected => Some(ConnectionLabel::Connected),
            Self::Blocked(_) => Some(ConnectionLabel::Blocked),
            Self::Lost(_) | Self::Recovering { .. } => Some(ConnectionLabel::Recovering),
            Self::Closed => None,
        }
    }
}

/// Watches a connection's state. Returned by [`Client::publishing`](crate::Client::publishing) and
/// [`Client::consuming`](crate::Client::consuming).
#[derive(Clone, Debug)]
pub struct StateWatch {
    pub(super) state: watch::Receiver<ConnectionState>,
    pub(super) address: watch::Receiver<Option<String>>,
}

impl StateWatch {
    /// The current state, or [`ConnectionState::Closed`] if the client was dropped.
    #[must_use]
    pub fn current(&self) -> ConnectionState {
        match self.state.has_changed() {
            Ok(_) => self.state.borrow().clone(),
            Err(_) => ConnectionState::Closed,
        }
    }

    /// The URL in use, without the password. `None` while disconnected.
    #[must_use]
    pub fn address(&self) -> Option<String> {
        match self.address.has_changed() {
            Ok(_) => self.address.borrow().clone(),
            Err(_) => None,
        }
    }

    /// Waits for a change and returns the latest state, or [`ConnectionState::Closed`] if the
    /// client was dropped. Cancel safe. Rapid changes are coalesced; use
    /// [`Client::events`](crate::Client::events) to see each one.
    pub async fn changed(&mut self) -> ConnectionState {
        if self.state.changed().await.is_err() {
            return ConnectionState::Closed;
        }
        self.state.borrow_and_update().clone()
    }

    /// Waits until the state satisfies `wanted` or the client is dropped.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&ConnectionState) -> bool) {
        // An error means that the client was dropped.
        let _ = self.state.wait_for(|state| wanted(state)).await;
    }
}
