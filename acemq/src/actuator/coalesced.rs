//! Shares one running check among concurrent requests.

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared, WeakShared},
};

use crate::util::sync::Mutex;

/// Keeps a flood of requests from reaching the broker and the databases.
pub(super) struct Coalesced<T> {
    /// Weak, so a check is cancelled when its last request is dropped.
    running: Mutex<Option<WeakShared<BoxFuture<'static, T>>>>,
}

impl<T: Clone> Coalesced<T> {
    pub(super) fn new() -> Self {
        Self { running: Mutex::default() }
    }

    /// Joins the running check, or else starts `check`.
    pub(super) fn run(
        &self,
        check: impl Future<Output = T> + Send + 'static,
    ) -> Shared<BoxFuture<'static, T>> {
        let mut running = self.running.lock();
        let last = running.as_ref().and_then(WeakShared::upgrade);
        last.filter(|check| check.peek().is_none()).unwrap_or_else(|| {
            let check = check.boxed().shared();
            *running = check.downgrade();
            check
        })
    }
}
