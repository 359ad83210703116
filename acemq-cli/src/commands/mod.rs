//! The commands, a file or folder each.
//!
//! To add a command:
//!
//! 1. Write a `clap::Args` struct with `after_help` examples and
//!    `async fn run(self, context: &Context) -> Result`. Its doc comment is its help.
//! 2. Flatten the shared arguments that it needs: `BrokerArguments`, `ManagementArguments`,
//!    `DatabaseArguments` or `TableArguments`. Comment flattened structs with `//`, because clap
//!    turns doc comments into help text.
//! 3. Add its `mod` line, and its line in `commands!`, which is in the order of the help. A test
//!    snapshots its help and parses its examples.
//!
//! Every command follows these rules:
//!
//! - Print only through `context.output`, which escapes untrusted text. Use `object` if `is_json()`,
//!   and otherwise `table`, `line` or `MessageView`. `note` and `warn` go to standard error.
//! - Convert `acemq::Error` with `?`. Use `Failure::usage(…).help(…)` for mistakes that the user can
//!   fix.
//! - Writing to a closed pipe exits with 0. If work or a verdict follows, use `ignore_broken_pipe`.
//! - Parse durations with `duration::parse`, which bounds them.
//! - The first Ctrl-C drops the command's future. To shut down gracefully instead, await
//!   `context.interrupt.requested()`.
//! - Report how much was changed, and require `--yes` for irreversible changes.

mod certs;
mod completions;
mod console;
mod consume;
mod dlq;
mod doctor;
mod idempotency;
mod inspect;
mod man;
mod outbox;
mod publish;
mod relay;
mod request;
mod retries;
mod saga;
mod schemas;
mod topology;
mod trace;

use crate::{context::Context, failure::Result};

macro_rules! commands {
    ($($variant:ident($module:ident)),* $(,)?) => {
        /// The subcommands.
        #[derive(Debug, clap::Subcommand)]
        pub(crate) enum Command {
            $($variant($module::$variant)),*
        }

        impl Command {
            pub(crate) async fn run(self, context: &Context) -> Result {
                match self {
                    $(Self::$variant(command) => command.run(context).await),*
                }
            }
        }
    };
}

commands! {
    Publish(publish),
    Consume(consume),
    Request(request),
    Doctor(doctor),
    Trace(trace),
    Dlq(dlq),
    Retries(retries),
    Console(console),
    Relay(relay),
    Outbox(outbox),
    Idempotency(idempotency),
    Schemas(schemas),
    Saga(saga),
    Topology(topology),
    Inspect(inspect),
    Certs(certs),
    Completions(completions),
    Man(man),
}
