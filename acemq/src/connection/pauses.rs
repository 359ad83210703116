//! How long a connection that was lost waits before it is tried again.

use std::time::Duration;

use crate::{
    error::{Error, ErrorKind},
    runtime::Backoff,
};

const FIRST: Duration = Duration::from_millis(100);

/// While the broker is away. An attempt then costs next to nothing: a refused port, an unanswered
/// question for a name. So it is made often enough that a broker which is back is found within
/// seconds, however long it was gone: with jitter after 1.5 to 3 s, about a second after its port
/// opens. What it finds then is not everybody at once: 1,000 clients, with two connections each,
/// come spread over three seconds.
const LONGEST_AWAY: Duration = Duration::from_secs(3);

/// Where the broker answers, and turns us away, has no room for us, or does not keep the connection.
/// Each attempt is work for it (TLS, a login, channels, consumers), and waiting rarely helps.
const LONGEST_TURNED_AWAY: Duration = Duration::from_secs(30);

/// The pauses between attempts at reconnecting: doubling up to a limit, with jitter.
#[derive(Debug)]
pub(super) struct Pauses {
    away: Backoff,
    turned_away: Backoff,
}

impl Pauses {
    pub(super) fn new() -> Self {
        Self {
            away: Backoff::new(FIRST, LONGEST_AWAY),
            turned_away: Backoff::at_once(FIRST, LONGEST_TURNED_AWAY),
        }
    }

    /// After a connection was lost: none, and longer ones where those before it did not last either.
    pub(super) fn after_loss(&mut self) -> Duration {
        self.away = Backoff::new(FIRST, LONGEST_AWAY);
        self.turned_away.next_pause()
    }

    /// After an attempt that failed like this.
    pub(super) fn after(&mut self, error: &Error) -> Duration {
        match error.kind() {
            // One that ran out of time has taken all of it: it is no more often than that.
            ErrorKind::Connect | ErrorKind::Timeout => self.away.next_pause(),
            _ => self.turned_away.next_pause(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The longest of the pauses after so many attempts that failed like this.
    fn longest_after(kind: ErrorKind, attempts: usize) -> Duration {
        let mut pauses = Pauses::new();
        assert_eq!(pauses.after_loss(), Duration::ZERO);
        let error = Error::new(kind, "connect");
        (0..attempts).map(|_| pauses.after(&error)).max().unwrap()
    }

    #[test]
    fn a_broker_that_is_away_is_looked_for_every_few_seconds_and_one_that_refuses_less_often() {
        for kind in [ErrorKind::Connect, ErrorKind::Timeout] {
            assert!(longest_after(kind, 100) <= LONGEST_AWAY);
        }
        for kind in [
            ErrorKind::Authentication,
            ErrorKind::LimitReached,
            ErrorKind::Lost,
            ErrorKind::Refused,
            ErrorKind::Tls,
        ] {
            let longest = longest_after(kind, 100);
            assert!(LONGEST_AWAY < longest && longest <= LONGEST_TURNED_AWAY, "{longest:?}");
        }
    }

    #[test]
    fn connections_that_do_not_last_are_made_less_and_less_often() {
        let mut pauses = Pauses::new();
        let longest = (0..20).map(|_| pauses.after_loss()).max().unwrap();
        assert!(LONGEST_AWAY < longest && longest <= LONGEST_TURNED_AWAY, "{longest:?}");
    }
}
