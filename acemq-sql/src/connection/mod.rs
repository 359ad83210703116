//! Runs statements on a pool or in a transaction, and converts their rows and errors.
//!
//! A store's own work, such as a claim or a purge, runs in a [`session`]: one pooled connection, on
//! which a statement is rerun after a deadlock or a failover. Work in a transaction runs on a
//! [`link`], which is either a sqlx connection or another client's transaction, and is never rerun
//! here. Both return [`rows`] that are read the same way, and [`failure`] turns their errors into
//! acemq's. What all stores on one pool must share, such as the limit on concurrent handlers, is in
//! [`pool_state`].

#[cfg(feature = "_postgres")]
pub(crate) mod bridge;
pub(crate) mod failure;
pub(crate) mod link;
#[cfg(feature = "_postgres")]
pub(crate) mod location;
#[cfg(feature = "_postgres")]
pub(crate) mod pool_location;
pub(crate) mod pool_state;
pub(crate) mod pooled;
#[cfg(feature = "_postgres")]
pub(crate) mod postgres_layout;
pub(crate) mod rows;
pub(crate) mod session;
