//! `acemq man`: the manual pages.

use std::{fs, path::PathBuf};

use clap::Args;
use clap_mangen::{Man as Page, generate_to};

use crate::{
    command_line,
    context::Context,
    failure::{Failure, Result},
};

/// Print the man page, or write all man pages to a directory
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Man {
    /// Output directory for all man pages
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
}

const EXAMPLES: &str = "\
Examples:
  acemq man > acemq.1
  acemq man --out /usr/local/share/man/man1";

impl Man {
    pub(crate) async fn run(self, context: &Context) -> Result {
        let Some(folder) = self.out else {
            let mut page = Vec::new();
            Page::new(command_line()).render(&mut page)?;
            return context.output.bytes(&page, false);
        };
        let written =
            fs::create_dir_all(&folder).and_then(|()| generate_to(command_line(), &folder));
        let folder = folder.display();
        written.map_err(|error| {
            Failure::usage(format!("write the manual pages to {folder}: {error}"))
        })?;
        context.output.note(format!("wrote the manual pages to {folder}"));
        Ok(())
    }
}
