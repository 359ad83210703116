//! The flags that `dlq discard` and `retries discard` share.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::{
    failure::{Failure, Result},
    input,
};

#[derive(Args, Debug)]
pub(crate) struct Deletion {
    /// Confirm the deletion
    #[arg(long, short)]
    yes: bool,
    /// Delete each message only once it is on disk in this new file, which `acemq dlq import` reads
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
}

impl Deletion {
    /// Runs `pass` with whether it is a dry run, and the file to save to. It returns how many messages
    /// it selected. Without `--yes` it is a dry run, and selecting any message is a usage error.
    pub(crate) async fn run(
        &self,
        dry_run: bool,
        pass: impl AsyncFnOnce(bool, Option<&Path>) -> Result<u64>,
    ) -> Result {
        let save = self.save.as_deref();
        if save.is_some_and(input::is_standard_input) {
            return Err(Failure::usage("--save needs a file, which can be synced to disk"));
        }
        let selected = pass(dry_run || !self.yes, save).await?;
        if selected == 0 || self.yes || dry_run {
            return Ok(());
        }
        Err(match save {
            Some(_) => Failure::usage("nothing was discarded: deletion needs confirmation")
                .help("run it again with --yes"),
            None => Failure::usage(
                "nothing was discarded: deletion is permanent and needs confirmation",
            )
            .help("run it again with --yes, and with --save FILE to keep a copy"),
        })
    }
}
