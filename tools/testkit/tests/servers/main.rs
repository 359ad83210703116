//! The servers and the proxy that other tests rely on.

#![expect(
    clippy::expect_used,
    clippy::unwrap_used,
    reason = "what goes wrong here is a failure of the test"
)]

mod mariadb;
mod postgres;
mod proxy;
mod shared;
mod soak;
