//! The commands, a file or folder each.
//!
//! A command is a struct of its arguments, whose doc comment is its help and which has
//! `async fn run(self, context: &Context) -> Result`. It is added by its `mod` line and its line in
//! `commands!`, in the order of the help.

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
