//! Counts a purge's rows while it runs.
//!
//! The count is a task-local, so that it also passes through an application's wrapper of a store.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

tokio::task_local! {
    static PURGED: Arc<AtomicU64>;
}

/// Runs `purge`, and adds the rows that it reports to `count`.
pub(crate) async fn count_in<T>(count: Arc<AtomicU64>, purge: impl Future<Output = T>) -> T {
    PURGED.scope(count, purge).await
}

/// Reports a deleted batch. Does nothing unless `Maintenance` runs the purge.
pub fn report_purged(rows: u64) {
    let _ = PURGED.try_with(|count| count.fetch_add(rows, Ordering::Relaxed));
}
