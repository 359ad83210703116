//! The schedule on which leases are renewed.

use std::{ops::ControlFlow, time::Duration};

use tokio::time::{MissedTickBehavior, interval};

use super::backoff::Backoff;
use crate::{
    error::{Error, Result},
    util::clock::CENTURY,
};

/// An interval cannot be zero.
const SHORTEST_PERIOD: Duration = Duration::from_millis(1);

/// Calls `renew` at every third of `lease`, and returns when it breaks. A failure goes to `report`,
/// and is retried with backoff.
pub(crate) async fn renew_periodically<B, F: Future<Output = Result<ControlFlow<B>>>>(
    lease: Duration,
    renew: impl Fn() -> F,
    report: impl Fn(&Error),
) -> B {
    let mut renewals = interval((lease / 3).clamp(SHORTEST_PERIOD, CENTURY));
    renewals.set_missed_tick_behavior(MissedTickBehavior::Delay);
    renewals.tick().await;
    loop {
        renewals.tick().await;
        let mut backoff = Backoff::for_renewal(lease);
        loop {
            match renew().await {
                Ok(ControlFlow::Continue(())) => break,
                Ok(ControlFlow::Break(end)) => return end,
                Err(error) => report(&error),
            }
            backoff.pause().await;
        }
    }
}
