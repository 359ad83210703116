//! The file store's directory, which disappears or is empty while its disk is not mounted.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use uuid::Uuid;

use crate::error::{Error, ErrorKind, Result};

/// A subdirectory, so that a job that expires the store's files leaves it. It is no valid key.
const MARKER: &str = ".acemq-store";

#[derive(Debug)]
pub(super) struct Root {
    pub(super) path: PathBuf,
}

impl Root {
    pub(super) fn create(&self) -> io::Result<()> {
        create_synced(&self.path.join(MARKER))
    }

    /// Fails with a transient error unless the directory has the marker, or a payload other than `ignored`.
    pub(super) fn check(&self, action: &str, ignored: Option<&str>) -> Result<()> {
        if self.path.join(MARKER).exists() {
            return Ok(());
        }
        let outage = |why: &str| {
            let text = format!(
                "cannot {action}: {why}; is the disk mounted? If so, create the store with `mkdir -p {}`",
                self.path.join(MARKER).display()
            );
            Error::new(ErrorKind::Store, text)
        };
        let mut names = fs::read_dir(or_current(&self.path))
            .map_err(|cause| outage("the directory is unavailable").with_source(cause))?
            .filter_map(|entry| Some(entry.ok()?.file_name()));
        if names.any(|name| is_payload(&name) && name.to_str() != ignored) {
            Ok(())
        } else {
            Err(outage("the directory is not a claim-check store"))
        }
    }
}

/// Every AceMQ library names a payload by a UUID. A mount point may hold other files, such as a note.
fn is_payload(name: &OsStr) -> bool {
    name.to_str().is_some_and(|name| Uuid::try_parse(name).is_ok())
}

/// An empty path means the current directory, as it does for `Path::join`.
fn or_current(directory: &Path) -> &Path {
    if directory.as_os_str().is_empty() { Path::new(".") } else { directory }
}

/// Creates a directory and its missing parents, and syncs each new entry.
fn create_synced(directory: &Path) -> io::Result<()> {
    if or_current(directory).is_dir() {
        return Ok(());
    }
    let Some(parent) = directory.parent() else { return Err(io::ErrorKind::NotFound.into()) };
    create_synced(parent)?;
    match fs::create_dir(directory) {
        Err(cause) if cause.kind() != io::ErrorKind::AlreadyExists => Err(cause),
        Ok(()) | Err(_) => sync(parent),
    }
}

/// Makes changes to a directory's entries durable. Only Unix can open a directory as a file.
pub(super) fn sync(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(or_current(directory))?.sync_all() } else { Ok(()) }
}
