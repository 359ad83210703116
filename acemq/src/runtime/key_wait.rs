//! The time that a handler or saga step waits for the lock of an outbox's ordering key.
//!
//! Another transaction causes that wait, so it does not count towards the timeout. A single wait that takes the
//! whole timeout stops the work too, but uses no attempt.

use std::{cell::Cell, time::Duration};

use tokio::{
    task::coop::unconstrained,
    time::{Instant, sleep},
};

tokio::task_local! {
    static WAITS: Cell<Waits>;
}

#[derive(Clone, Copy, Default)]
struct Waits {
    /// Set during a wait.
    since: Option<Instant>,
    earlier: Duration,
}

/// The cause of a timeout.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expiry {
    Work,
    KeyWait,
}

/// Runs a future that polls both the work and its [`expiry`].
pub(crate) fn measure<F: Future>(work: F) -> impl Future<Output = F::Output> {
    WAITS.scope(Cell::default(), work)
}

/// Resolves when the work has run for `limit` without its waits, or one wait has taken that long.
pub(crate) async fn expiry(limit: Duration) -> Expiry {
    let started = Instant::now();
    let mut remaining = limit;
    loop {
        // Like `timeout`, it must also end work that exhausts the task's budget at every poll.
        unconstrained(sleep(remaining)).await;
        let Waits { since, earlier } = WAITS.try_with(Cell::get).unwrap_or_default();
        let waited = since.map_or(Duration::ZERO, |since| since.elapsed());
        let worked = started.elapsed().saturating_sub(earlier + waited);
        if worked >= limit {
            return Expiry::Work;
        }
        if waited >= limit {
            return Expiry::KeyWait;
        }
        remaining = limit.saturating_sub(worked.max(waited));
    }
}

/// Marks a statement that locks ordering keys, until the result is dropped. Does nothing outside a
/// handler or transactional step.
#[must_use]
pub fn begin_key_wait() -> impl Send {
    let _ = WAITS.try_with(|waits| {
        waits.update(|it| Waits { since: it.since.or_else(|| Some(Instant::now())), ..it });
    });
    Waiting
}

struct Waiting;

impl Drop for Waiting {
    fn drop(&mut self) {
        let _ = WAITS.try_with(|waits| {
            let Waits { since, earlier } = waits.get();
            let waited = since.map_or(Duration::ZERO, |since| since.elapsed());
            waits.set(Waits { since: None, earlier: earlier + waited });
        });
    }
}
