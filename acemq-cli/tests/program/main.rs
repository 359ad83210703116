//! End-to-end tests of the CLI: arguments, input, signals and output.

#![expect(clippy::expect_used, reason = "what goes wrong here is a failure of the test")]

mod advice;
mod broker;
mod checkout;
mod console;
mod current_brokers;
mod database;
mod draining;
mod environment;
mod files;
mod generated_ids;
mod help;
mod messages;
mod offline;
mod on_call;
mod pipes;
mod relay;
mod stopping;
mod stores;
mod support;
mod terminal;
mod times;
mod topology;
