//! Runs each example as a program.

#![expect(
    clippy::expect_used,
    clippy::panic,
    reason = "what goes wrong here is a failure of the test"
)]

mod booking;
mod bulk_import;
mod conformance;
mod deploys;
mod failed_orders;
mod frameworks;
mod fulfilment;
mod portable;
mod pricing;
mod support;
mod web_shop;
mod webhooks;
