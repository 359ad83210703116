//! The run's folder and the driver's log.

use std::{
    fmt::Display,
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

use crate::ledger::{self, Event, Line, Moment};

const LEDGER: &str = "ledger";

/// The folder with a run's evidence, and the driver's `run.log` in it.
pub(crate) struct RunLog {
    folder: PathBuf,
    file: File,
}

impl RunLog {
    pub(crate) fn open(folder: PathBuf) -> Result<Self> {
        let making = || format!("make the run's folder {}", folder.display());
        std::fs::create_dir_all(&folder).with_context(making)?;
        let file = File::options().append(true).create_new(true).open(folder.join("run.log"));
        let file = file.with_context(making).context("a folder holds one run")?;
        Ok(Self { folder, file })
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Appends a line, with a timestamp comparable to those in the ledgers.
    pub(crate) fn record(&self, what: impl Display) -> Result<()> {
        let line = format!("{} {what}\n", Moment::now().0);
        (&self.file).write_all(line.as_bytes()).context("write to run.log")
    }

    /// Returns the path of a process's ledger.
    pub(crate) fn ledger_of(&self, process: &str) -> PathBuf {
        self.folder.join(format!("{process}.{LEDGER}"))
    }

    /// The ledgers of all workers so far.
    pub(crate) fn ledgers(&self) -> Result<Vec<PathBuf>> {
        let files = std::fs::read_dir(&self.folder)?.map(|entry| Ok(entry?.path()));
        let is_ledger = |path: &PathBuf| path.extension().is_some_and(|ending| ending == LEDGER);
        files.filter(|path| path.as_ref().map_or(true, is_ledger)).collect()
    }

    /// The lines with this event in all ledgers so far.
    pub(crate) fn lines(&self, event: Event) -> Result<Vec<Line>> {
        let mut lines = Vec::new();
        for path in self.ledgers()? {
            lines.extend(ledger::read(&path)?.into_iter().filter(|line| line.event == event));
        }
        Ok(lines)
    }

    /// Writes a file in the folder, with one line per item.
    pub(crate) fn keep<T: Display>(
        &self,
        name: &str,
        lines: impl IntoIterator<Item = T>,
    ) -> Result<()> {
        let text: String = lines.into_iter().map(|line| format!("{line}\n")).collect();
        let path = self.folder.join(name);
        std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))
    }
}
