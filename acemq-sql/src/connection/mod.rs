//! Runs statements on a pool or in a transaction, and converts their rows and errors.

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
