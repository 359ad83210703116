//! The state that all commands share.

use crate::{config::Config, interrupt::Interrupt, output::Output};

/// The config file, output and signals of one run.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) config: Config,
    pub(crate) output: Output,
    pub(crate) interrupt: Interrupt,
}
