//! `acemq retries`: the messages that wait in a queue's delay queues.
//!
//! `scope` finds those queues. Each command then reads them in turn, with the parts of `acemq dlq`.
//!
//! Listing needs no write permission. A message is missed while it is in its queue or its consumer,
//! which includes the moment between two delay queues. If one delay queue cannot be read, the
//! others still are, and the command exits with 1.
//!
//! acemq 0.1 and the libraries for other languages record neither the last error nor the due time.
//! When reads of a quorum delay queue reach its delivery limit, RabbitMQ 4.0 to 4.2 return the
//! message to its queue early. The consumer normally delays it again for the rest of its time. It runs early
//! if its due time is unknown, or if acemq 0.1 or another library receives it.
//!
//! A quorum delay queue is read in one piece, which can need memory for all its bodies. With more
//! than 65,535 messages it cannot be listed, and `now` and `discard` take it only as a whole,
//! without a filter or limit.

mod list;
mod pass;
mod scope;

use clap::{Args, Subcommand};

use crate::{context::Context, failure::Result};

/// List the messages that wait for a retry, run them now, or discard them
///
/// Covers the delay queues of QUEUE and its partitions: QUEUE.retry.quorum.DELAY and
/// QUEUE.retry.DELAY. A retry that waits in its consumer, as short ones and those of an ordered queue
/// do, is in no delay queue.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Retries {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    List(list::List),
    Now(pass::Now),
    Discard(pass::Discard),
}

const EXAMPLES: &str = "\
Examples:
  acemq retries list webhooks
  acemq retries now webhooks --reason 'timed out'
  acemq retries discard webhooks --search customer-17 --save dropped.jsonl --yes";

impl Retries {
    pub(crate) async fn run(self, context: &Context) -> Result {
        match self.command {
            Command::List(command) => command.run(context).await,
            Command::Now(command) => command.run(context).await,
            Command::Discard(command) => command.run(context).await,
        }
    }
}
