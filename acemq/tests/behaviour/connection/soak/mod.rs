//! The longest tests. Only `./test --all` runs them.

mod in_flight;
#[cfg(feature = "encryption")]
mod oauth;
