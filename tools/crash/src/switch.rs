//! Faults that the driver turns on and off in running workers.

use std::{fs, path::Path};

use anyhow::{Context as _, Result};

use crate::run_log::RunLog;

/// A fault that is active while its file exists in the run's folder.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Switch {
    /// The broker rejects some of the relays' publishes.
    Rejections,
    /// The writers place no orders, which would pile up on a slow machine while the driver waits.
    NoOrders,
    /// Handlers fail for the busiest entity.
    FailingKey,
    /// Handlers fail for every message.
    Outage,
}

impl Switch {
    pub(crate) fn set(self, is_on: bool, run_log: &RunLog) -> Result<()> {
        let file = run_log.folder().join(self.file());
        let changed = if is_on { fs::write(file, "") } else { fs::remove_file(file) };
        changed.with_context(|| format!("switch {self:?}"))?;
        run_log.record(format_args!("{self:?}: {is_on}"))
    }

    pub(crate) fn is_on(self, folder: &Path) -> bool {
        folder.join(self.file()).exists()
    }

    fn file(self) -> String {
        format!("{self:?}.on")
    }
}
