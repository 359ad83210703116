//! Tests that are slow, or need a private server or another program. `./test --ci` runs them.

mod blocked;
mod certificates;
#[cfg(target_os = "linux")]
mod clock;
mod limits;
mod quotas;
mod recovering;
mod stalls;
