//! The program as its users meet it: run with arguments, fed, interrupted, and looked at from outside.

#![expect(clippy::expect_used, reason = "what goes wrong here is a failure of the test")]

mod broker;
mod console;
mod database;
mod environment;
mod files;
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
mod topology;
