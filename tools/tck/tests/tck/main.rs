//! Tests of the driver, and of the list of rules.

#![expect(clippy::unwrap_used, reason = "what goes wrong here is a failure of the test")]

mod driver;
mod ops;
mod rules;
