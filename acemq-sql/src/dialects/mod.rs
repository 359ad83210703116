//! Implements the traits of `database` and `sql` for each database.

#[cfg(any(feature = "_mysql", feature = "_postgres"))]
mod leader_lock;
#[cfg(any(feature = "_mysql", feature = "_postgres"))]
mod logging;
#[cfg(feature = "_mysql")]
pub(crate) mod mysql;
#[cfg(feature = "_postgres")]
pub(crate) mod postgres;
#[cfg(feature = "sqlite")]
pub(crate) mod sqlite;

use std::time::Duration;

/// How often a standby relay tries to acquire the leader lock.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(250);
