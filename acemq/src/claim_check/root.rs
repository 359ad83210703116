//! The file store's directory, which disappears or is empty while its disk is not mounted.

use std::{
    fs::{self, File, Metadata},
    io,
    path::{Path, PathBuf},
};

use crate::{
    error::{Error, ErrorKind, Result},
    util::sync::Mutex,
};

/// A directory's device and inode.
type Identity = (u64, u64);

#[derive(Debug)]
pub(super) struct Root {
    pub(super) path: PathBuf,
    /// The directory that was last seen at the path. `None` until there has been one.
    known: Mutex<Option<Identity>>,
}

impl Root {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { known: Mutex::new(identify(&path).ok()), path }
    }

    /// Whether the directory has existed since this store was created.
    pub(super) fn has_existed(&self) -> bool {
        self.known.lock().is_some() || identify(&self.path).is_ok()
    }

    /// Creates the directory, unless it has existed: the new one would hide an outage.
    pub(super) fn create_once(&self) -> io::Result<()> {
        if self.has_existed() { Ok(()) } else { create_synced(&self.path) }
    }

    /// Runs `work`, and fails with a transient error unless the directory was mounted throughout.
    pub(super) fn while_mounted<T>(
        &self,
        action: &str,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let outage = |why: &str| {
            let text = format!("cannot {action}: {why}; is the disk mounted?");
            Error::new(ErrorKind::Store, text)
        };
        let found = identify(&self.path)
            .map_err(|cause| outage("the directory is unavailable").with_source(cause))?;
        let known = *self.known.lock();
        // A remount or a restore also changes the identity, but it brings the payloads back.
        if known.is_some_and(|known| known != found) && !has_entries(&self.path) {
            return Err(outage(
                "an empty directory has replaced the store's (restart this process to use it)",
            ));
        }
        *self.known.lock() = Some(found);
        let result = work();
        match identify(&self.path) {
            Ok(after) if after == found => result,
            Ok(_) | Err(_) => Err(outage("the directory was removed or replaced meanwhile")),
        }
    }
}

/// An empty path means the current directory, as it does for `Path::join`.
fn or_current(directory: &Path) -> &Path {
    if directory.as_os_str().is_empty() { Path::new(".") } else { directory }
}

fn has_entries(directory: &Path) -> bool {
    fs::read_dir(or_current(directory)).is_ok_and(|mut entries| entries.next().is_some())
}

fn identify(directory: &Path) -> io::Result<Identity> {
    let metadata = fs::metadata(or_current(directory))?;
    if metadata.is_dir() {
        Ok(identity(&metadata))
    } else {
        Err(io::ErrorKind::NotADirectory.into())
    }
}

#[cfg(unix)]
fn identity(metadata: &Metadata) -> Identity {
    use std::os::unix::fs::MetadataExt as _;
    (metadata.dev(), metadata.ino())
}

/// Other platforms have no stable equivalent, so only a missing directory is detected.
#[cfg(not(unix))]
fn identity(_metadata: &Metadata) -> Identity {
    (0, 0)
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
