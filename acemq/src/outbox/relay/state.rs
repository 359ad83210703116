//! Relay states.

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
    /// Waiting to take over from the active relay, in an ordered mode.
    StandingBy,
    /// The broker or the store failed. The relay retries with exponential backoff, without using up
    /// any record's attempts.
    Failing {
        /// The most recent error.
        reason: String,
    },
}
