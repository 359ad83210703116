//! `acemq dlq`: dead letters and parked messages.
//!
//! AMQP cannot address a message in a queue, so every command reads the queue from its head.
//! `queues` resolves the names and guards that read, and `filter` selects messages. Listings return
//! what they read. A replay or discard is one `pass` that takes out the selected messages.

pub(super) mod archive;
pub(super) mod breakdown;
pub(super) mod deletion;
pub(super) mod edit;
pub(super) mod filter;
pub(super) mod follow;
mod list;
mod pass;
mod queues;
mod reason;
pub(super) mod retention;
mod show;
mod summary;
pub(super) mod tally;
mod transfer;
pub(super) mod unanswered;

use clap::{Args, Subcommand};

pub(super) use self::queues::{DEAD_LETTERS, PARKED, home_of};
pub(crate) use self::reason::masked_reason;
use crate::{context::Context, failure::Result};

/// Inspect, replay, discard, export or import dead letters and parked messages
///
/// QUEUE.dlq holds messages that exhausted their attempts. QUEUE.parked holds undecodable messages.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Dlq {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    List(list::List),
    Show(show::Show),
    Replay(pass::Replay),
    Discard(pass::Discard),
    Export(transfer::Export),
    Import(transfer::Import),
}

const EXAMPLES: &str = "\
Examples:
  acemq dlq list
  acemq dlq show orders o-17
  acemq dlq replay orders --reason 'timed out'
  acemq dlq discard orders.parked --older-than 30days --yes";

impl Dlq {
    pub(crate) async fn run(self, context: &Context) -> Result {
        match self.command {
            Command::List(command) => command.run(context).await,
            Command::Show(command) => command.run(context).await,
            Command::Replay(command) => command.run(context).await,
            Command::Discard(command) => command.run(context).await,
            Command::Export(command) => command.run(context).await,
            Command::Import(command) => command.run(context).await,
        }
    }
}
