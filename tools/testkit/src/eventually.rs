//! Waiting for a condition instead of sleeping.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

/// The polling interval: a trade-off between test latency and server load.
const PAUSE: Duration = Duration::from_millis(20);

/// Waits until `condition` holds.
///
/// # Panics
///
/// When it does not hold within `deadline`, even if the condition hangs. The message names `what`.
pub async fn eventually(what: &str, deadline: Duration, mut condition: impl AsyncFnMut() -> bool) {
    let end = Instant::now() + deadline;
    let holds = async {
        while !condition().await {
            sleep(PAUSE).await;
        }
    };
    assert!(timeout_at(end, holds).await.is_ok(), "waited {deadline:?} in vain: {what}");
}
