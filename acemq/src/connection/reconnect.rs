//! The backoff between connection attempts.
//!
//! The client reconnects at once, unless its last connections each lasted under five seconds. It then
//! backs off exponentially from 0.1 s, up to 3 s for a broker that is unreachable, and up to 30 s for
//! one that refuses or drops the connection. Jitter shortens both by up to half. A separate thread sends
//! the heartbeats, so a connection survives a blocked runtime.

use std::time::Duration;

use crate::{
    error::{Error, ErrorKind},
    runtime::Backoff,
};

const MIN_BACKOFF: Duration = Duration::from_millis(100);

/// Attempts on an unreachable broker are cheap, so they stay frequent and find a restarted one
/// within seconds. Jitter spreads the clients over this time.
const MAX_UNREACHABLE: Duration = Duration::from_secs(3);

/// Attempts that the broker rejects or drops cost it TLS, a login and channels, and rarely succeed
/// soon.
const MAX_REJECTED: Duration = Duration::from_secs(30);

/// Exponential backoff with jitter. Its maximum depends on the failure.
#[derive(Debug)]
pub(super) struct ReconnectBackoff {
    unreachable: Backoff,
    rejected: Backoff,
}

impl ReconnectBackoff {
    pub(super) fn new() -> Self {
        Self {
            unreachable: Backoff::new(MIN_BACKOFF, MAX_UNREACHABLE),
            rejected: Backoff::at_once(MIN_BACKOFF, MAX_REJECTED),
        }
    }

    /// Zero at first. It grows while successive connections are short-lived.
    pub(super) fn after_loss(&mut self) -> Duration {
        self.unreachable = Backoff::new(MIN_BACKOFF, MAX_UNREACHABLE);
        self.rejected.next_delay()
    }

    pub(super) fn after_failure(&mut self, error: &Error) -> Duration {
        match error.kind() {
            // A timeout has already delayed the next attempt.
            ErrorKind::Connect | ErrorKind::Timeout => self.unreachable.next_delay(),
            _ => self.rejected.next_delay(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The longest delay in a series of failures of this kind.
    fn longest_after(kind: ErrorKind, attempts: usize) -> Duration {
        let mut backoff = ReconnectBackoff::new();
        assert_eq!(backoff.after_loss(), Duration::ZERO);
        let error = Error::new(kind, "connect");
        (0..attempts).map(|_| backoff.after_failure(&error)).max().unwrap()
    }

    #[test]
    fn reconnect_backoff_cap_is_higher_after_refusal() {
        for kind in [ErrorKind::Connect, ErrorKind::Timeout] {
            assert!(longest_after(kind, 100) <= MAX_UNREACHABLE);
        }
        for kind in [
            ErrorKind::Authentication,
            ErrorKind::LimitReached,
            ErrorKind::Lost,
            ErrorKind::Refused,
            ErrorKind::Tls,
        ] {
            let longest = longest_after(kind, 100);
            assert!(MAX_UNREACHABLE < longest && longest <= MAX_REJECTED, "{longest:?}");
        }
    }

    #[test]
    fn short_lived_connections_increase_backoff() {
        let mut backoff = ReconnectBackoff::new();
        let longest = (0..20).map(|_| backoff.after_loss()).max().unwrap();
        assert!(MAX_UNREACHABLE < longest && longest <= MAX_REJECTED, "{longest:?}");
    }
}
