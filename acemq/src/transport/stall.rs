//! Timeouts that do not blame the broker for a stalled runtime.

use std::{pin::pin, time::Duration};

use tokio::time::{self, Instant, error::Elapsed};

/// A timer that fires this late was held up by blocking code or a suspended process.
pub(crate) const LATE: Duration = Duration::from_millis(500);

/// Like tokio's `timeout`, but restarts once if it expired while the runtime was stalled.
pub(crate) async fn timeout<F: Future>(bound: Duration, work: F) -> Result<F::Output, Elapsed> {
    let start = Instant::now();
    let mut work = pin!(work);
    match time::timeout(bound, &mut work).await {
        Err(_) if start.elapsed().saturating_sub(bound) > LATE => {}
        result => return result,
    }
    time::timeout(bound, work).await
}
