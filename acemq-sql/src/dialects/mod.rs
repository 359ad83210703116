//! Implements the traits of `database` and `sql` for each database.
//!
//! The stores name no database. Everything that differs is here, in one module per database, and the
//! three have the same layout. The top file binds values, runs statements and reads rows. `syntax`
//! supplies the fragments from which `sql` builds shared statements, and a file per store adds its
//! DDL and the statements that cannot be shared. `introspect` reads a table's layout, `transaction`
//! handles a handler's transaction and classifies errors, and `leader_lock` elects a relay.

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
