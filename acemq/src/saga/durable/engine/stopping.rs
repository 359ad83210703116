//! Ends the work of a closing worker or a dropped run without leaving a lease behind.

use futures_util::FutureExt as _;
use tokio::time::sleep;
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use crate::{runtime::GRACE, util::sync::Mutex};

/// Gives up a store call shortly after `stop`. A healthy store gets time to answer, because a dropped
/// call can hold an instance for a whole lease, or close its connection.
pub(crate) async fn unless_stopped<T>(
    stop: &CancellationToken,
    call: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        output = call => Some(output),
        () = stop.cancelled().then(|()| sleep(GRACE)) => None,
    }
}

/// The `run` calls that are acquiring or holding a lease, with or without their callers.
#[derive(Default)]
pub(crate) struct ActiveRuns(Mutex<TaskTracker>);

impl ActiveRuns {
    /// Counts a run until the token is dropped.
    pub(crate) fn enter(&self) -> TaskTrackerToken {
        self.0.lock().token()
    }

    /// Waits for the runs that are active now. Later ones could overlap for ever.
    pub(crate) async fn drain(&self) {
        let active = std::mem::take(&mut *self.0.lock());
        active.close();
        active.wait().await;
    }
}
