//! `acemq completions`: shell completion scripts.

use clap::Args;
use clap_complete::Shell;

use crate::{command_line, context::Context, failure::Result};

/// Print a shell completion script
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Completions {
    /// Target shell
    shell: Shell,
}

const EXAMPLES: &str = "\
Examples:
  acemq completions bash > /etc/bash_completion.d/acemq
  acemq completions zsh > ~/.zfunc/_acemq";

impl Completions {
    pub(crate) async fn run(self, context: &Context) -> Result {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut command_line(), "acemq", &mut script);
        context.output.bytes(&script, false)
    }
}
