//! Waiting for a condition instead of sleeping.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    task::unconstrained,
    time::{Sleep, sleep},
};

/// The polling interval: a trade-off between test latency and server load.
const PAUSE: Duration = Duration::from_millis(20);

/// Waits until `condition` holds.
///
/// # Panics
///
/// When it does not hold within `deadline`, even if the condition hangs. The message names `what`.
pub async fn eventually(what: &str, deadline: Duration, mut condition: impl AsyncFnMut() -> bool) {
    let mut end = pin!(sleep(deadline));
    let mut holds = pin!(async {
        while !condition().await {
            sleep(PAUSE).await;
        }
    });
    poll_fn(|cx| poll_until(what, deadline, holds.as_mut(), end.as_mut(), cx)).await;
}

/// Not generic, as `tokio::time::timeout` is, because the tests have hundreds of conditions.
fn poll_until(
    what: &str,
    deadline: Duration,
    holds: Pin<&mut (dyn Future<Output = ()> + '_)>,
    end: Pin<&mut Sleep>,
    cx: &mut Context<'_>,
) -> Poll<()> {
    let polled = holds.poll(cx);
    let is_late = polled.is_pending() && pin!(unconstrained(end)).poll(cx).is_ready();
    assert!(!is_late, "waited {deadline:?} in vain: {what}");
    polled
}
