//! The longest tests. Only `./test --all` runs them.

#[cfg(feature = "_postgres")]
mod many_keys;
#[cfg(feature = "_postgres")]
mod servers;
#[cfg(feature = "_postgres")]
mod slow_database;
