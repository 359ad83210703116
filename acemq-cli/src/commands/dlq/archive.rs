//! The file that keeps discarded messages.
//!
//! It is a new file in the export format, which only its owner can read.
//!
//! If the process is killed, the last line can be incomplete. That message was not deleted, and the
//! line must be removed before an import.

use std::{fs::File, io, path::Path};

use crate::failure::{Failure, Result};

/// [Creates](create) the file of `--save`.
pub(crate) fn create_for_flag(path: &Path) -> Result<File> {
    create(path).map_err(|failure| failure.help("pass --save a new file in a writable directory"))
}

/// Creates a file that only its owner can read, and that survives a crash. An existing file may hold
/// the only copy of earlier messages, so it is refused.
pub(crate) fn create(path: &Path) -> Result<File> {
    create_durably(path).map_err(|error| {
        let text = format!("nothing was discarded: cannot create {}: {error}", path.display());
        Failure::usage(text)
    })
}

fn create_durably(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.append(true).create_new(true).open(path)?;
    // Only Unix can open a directory to sync the new entry.
    if cfg!(unix)
        && let Some(folder) = std::path::absolute(path)?.parent()
    {
        File::open(folder)?.sync_all()?;
    }
    Ok(file)
}

/// Removes the file if nothing was saved in it, so that its name can be used again.
pub(crate) fn remove_if_empty(path: &Path) {
    if path.metadata().is_ok_and(|file| file.len() == 0) {
        std::fs::remove_file(path).ok();
    }
}
