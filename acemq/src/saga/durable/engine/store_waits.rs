//! The instances that wait for the store, which the worker's state reports.

use crate::{error::Error, util::sync::Mutex};

#[derive(Default)]
pub(crate) struct StoreWaits(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    count: usize,
    latest_error: String,
}

impl StoreWaits {
    /// Reports a wait that began with `error`, until the guard is dropped.
    pub(crate) fn begin(&self, error: &Error) -> StoreWait<'_> {
        let mut waiting = self.0.lock();
        waiting.count += 1;
        waiting.latest_error = error.to_string();
        StoreWait(self)
    }

    /// The latest error, while any instance waits.
    pub(crate) fn cause(&self) -> Option<String> {
        let waiting = self.0.lock();
        (waiting.count > 0).then(|| waiting.latest_error.clone())
    }
}

pub(crate) struct StoreWait<'a>(&'a StoreWaits);

impl Drop for StoreWait<'_> {
    fn drop(&mut self) {
        self.0.0.lock().count -= 1;
    }
}
