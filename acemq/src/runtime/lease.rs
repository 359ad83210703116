//! The schedule on which leases are renewed.

use std::{ops::ControlFlow, time::Duration};

use tokio::time::{MissedTickBehavior, interval};

use crate::util::clock::CENTURY;

/// An interval cannot be zero.
const SHORTEST_PERIOD: Duration = Duration::from_millis(1);

/// Calls `renew` at every third of `lease`, so that one renewal may fail. Returns when it breaks.
pub(crate) async fn renew_periodically<B, F: Future<Output = ControlFlow<B>>>(
    lease: Duration,
    renew: impl Fn() -> F,
) -> B {
    let mut renewals = interval((lease / 3).clamp(SHORTEST_PERIOD, CENTURY));
    renewals.set_missed_tick_behavior(MissedTickBehavior::Delay);
    renewals.tick().await;
    loop {
        renewals.tick().await;
        if let ControlFlow::Break(end) = renew().await {
            return end;
        }
    }
}
