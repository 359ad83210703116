//! Pools, handlers and steps that change the state of their session.

#[cfg(feature = "_mysql")]
mod mariadb;
#[cfg(feature = "_postgres")]
mod postgres;
