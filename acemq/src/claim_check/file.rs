//! The file system store.

use std::{
    fs::{self, File, Metadata},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;

use super::{
    ClaimCheckStore, DEFAULT_LARGEST_OBJECT, blocking, buffer, checksum,
    key::{self, PARTIAL},
    refused_size,
    root::{Root, sync},
    too_large,
};
use crate::error::{Error, ErrorKind, Result};

/// Stores payloads as files in a directory that publishers and consumers share. The other AceMQ
/// libraries use the same layout.
///
/// Each file is named after its key. It is written with a `.partial` suffix, synced and renamed, so
/// a crash cannot expose an incomplete payload. Old `.partial` files can be deleted.
///
/// Reads verify the [checksum](ClaimCheckStore#integrity) in the key. Symbolic links and other
/// non-regular files are reported as [`ErrorKind::NotFound`]. The directory itself may be a link.
///
/// Permissions follow the process umask; anyone with read access can read the payloads.
///
/// A directory is a store if it has the subdirectory `.acemq-store`, or holds a payload. Make a new one
/// with `mkdir -p /mnt/claims/.acemq-store` or [`create_if_absent`](Self::create_if_absent). In any
/// other directory every call fails with a transient error, so that nothing is written to a mount point
/// whose disk is missing.
///
/// A full disk or quota counts as an outage, which consumers wait for. A limit on the size of one
/// file fails only that payload.
///
/// I/O runs on tokio's blocking pool and continues if the future is dropped. A cancelled `put` can
/// leave an orphaned file, and a hung disk occupies one thread per call.
///
/// ```
/// use acemq::claim_check::{ClaimCheckStore as _, FileClaimCheckStore};
/// use bytes::Bytes;
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> acemq::Result<()> {
/// # let directory = std::env::temp_dir().join(format!("acemq-claims-{}", std::process::id()));
/// let store = FileClaimCheckStore::new(&directory); // "/mnt/shared/claims"
/// store.create_if_absent().await?;
/// let key = store.put(Bytes::from_static(b"a scan")).await?;
/// assert_eq!(std::fs::read(directory.join(&key)).unwrap(), b"a scan");
/// assert_eq!(store.get(&key).await?, "a scan");
/// # std::fs::remove_dir_all(&directory).unwrap();
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct FileClaimCheckStore {
    root: Arc<Root>,
    largest_object: u64,
}

impl FileClaimCheckStore {
    /// Uses the store in `directory`. Does no I/O.
    #[must_use]
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self {
            root: Arc::new(Root { path: directory.into() }),
            largest_object: DEFAULT_LARGEST_OBJECT,
        }
    }

    /// Makes the directory a store, and creates it if necessary.
    ///
    /// For a mounted disk, call this once during setup, like a migration. A replica that calls it at
    /// every start would create a store on its local disk whenever the mount is missing.
    ///
    /// # Errors
    /// [`ErrorKind::Store`] if a directory cannot be created.
    ///
    /// # Cancellation
    /// The I/O continues if the future is dropped.
    pub async fn create_if_absent(&self) -> Result<()> {
        let root = Arc::clone(&self.root);
        let action = format!("create a claim-check store in {}", root.path.display());
        blocking(action, move |action| root.create().map_err(|cause| failed(action, cause))).await
    }

    /// Sets the maximum payload size for `put` and `get`, in bytes. Defaults to 1 GiB. Payloads are
    /// held in memory in full.
    #[doc(alias = "max_object_size")]
    #[must_use]
    pub fn largest_object(mut self, bytes: u64) -> Self {
        self.largest_object = bytes;
        self
    }

    fn path(&self, key: &str) -> Result<PathBuf> {
        key::check_complete(key)?;
        Ok(self.root.path.join(key))
    }
}

impl ClaimCheckStore for FileClaimCheckStore {
    async fn put(&self, payload: Bytes) -> Result<String> {
        let action = format!("put a payload into {}", self.root.path.display());
        let bytes = payload.len() as u64;
        if bytes > self.largest_object {
            return Err(too_large(&action, bytes, self.largest_object));
        }
        let root = Arc::clone(&self.root);
        blocking(action, move |action| {
            let key = checksum::new_key(&payload);
            root.check(action, None)?;
            write(&root.path, &key, &payload).map_err(|cause| write_error(action, cause))?;
            // If the disk was unmounted meanwhile, this file would make its mount point a store.
            root.check(action, Some(&key)).inspect_err(|_| {
                let _ = fs::remove_file(root.path.join(&key));
            })?;
            Ok(key)
        })
        .await
    }

    async fn get(&self, key: &str) -> Result<Bytes> {
        let path = self.path(key)?;
        let largest = self.largest_object;
        let action = format!("read {}", path.display());
        let root = Arc::clone(&self.root);
        let key = key.to_owned();
        blocking(action, move |action| {
            root.check(action, None)?;
            // A payload is missing only if the disk was mounted both before and after the read.
            let payload = read(action, &path, largest)
                .or_else(|error| root.check(action, None).and(Err(error)))?;
            checksum::verify(action, &key, &payload)?;
            Ok(payload)
        })
        .await
    }

    async fn delete(&self, key: &str) -> Result<()> {
        let path = self.path(key)?;
        let action = format!("delete {}", path.display());
        let root = Arc::clone(&self.root);
        blocking(action, move |action| {
            root.check(action, None)?;
            match fs::remove_file(&path) {
                Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(failed(action, cause)),
                Ok(()) | Err(_) => Ok(()),
            }
        })
        .await
    }
}

fn failed(action: &str, cause: io::Error) -> Error {
    Error::new(ErrorKind::Store, format!("cannot {action}: {cause}")).with_quoted_source(cause)
}

fn write(directory: &Path, key: &str, payload: &[u8]) -> io::Result<()> {
    let partial = directory.join(format!("{key}{PARTIAL}"));
    let written = File::create_new(&partial).and_then(|mut file| {
        file.write_all(payload)?;
        file.sync_all()?;
        fs::rename(&partial, directory.join(key))?;
        // A rename is durable only after its directory is synced.
        sync(directory)
    });
    if written.is_err() {
        // Best effort: a cleanup job can recognize the file by its suffix.
        let _ = fs::remove_file(&partial);
    }
    written
}

/// A limit on the size of a file refuses only this payload. A full disk or quota is an outage.
pub(super) fn write_error(action: &str, cause: io::Error) -> Error {
    if cause.kind() != io::ErrorKind::FileTooLarge {
        return failed(action, cause);
    }
    refused_size(action).with_source(cause)
}

fn read(action: &str, path: &Path, largest: u64) -> Result<Bytes> {
    let read_error = |cause| read_error(action, cause);
    // Checked before opening: a named pipe would block, and a link could lead out of the store.
    let entry = fs::symlink_metadata(path).map_err(read_error)?;
    if !entry.is_file() {
        let text = format!("cannot {action}: not a regular file (symbolic links are not followed)");
        return Err(Error::new(ErrorKind::NotFound, text));
    }
    let changed = || {
        Error::new(ErrorKind::Store, format!("cannot {action}: the file changed during the read"))
    };
    let file = File::open(path).map_err(read_error)?;
    let metadata = file.metadata().map_err(read_error)?;
    if !same_file(&entry, &metadata) {
        return Err(changed());
    }
    if metadata.len() > largest {
        return Err(too_large(action, metadata.len(), largest));
    }
    let mut payload = buffer(action, metadata.len())?;
    (&file).take(metadata.len()).read_to_end(&mut payload).map_err(read_error)?;
    if (payload.len() as u64) < metadata.len() || (&file).read(&mut [0]).map_err(read_error)? > 0 {
        return Err(changed());
    }
    Ok(payload.into())
}

/// Detects a directory entry that was replaced between checking and opening it.
#[cfg(unix)]
fn same_file(checked: &Metadata, opened: &Metadata) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    (checked.dev(), checked.ino()) == (opened.dev(), opened.ino())
}

#[cfg(not(unix))]
fn same_file(checked: &Metadata, opened: &Metadata) -> bool {
    (checked.len(), checked.modified().ok()) == (opened.len(), opened.modified().ok())
}

/// Distinguishes a missing payload from a temporarily unreadable one.
fn read_error(action: &str, cause: io::Error) -> Error {
    if cause.kind() != io::ErrorKind::NotFound {
        return failed(action, cause);
    }
    Error::new(ErrorKind::NotFound, format!("cannot {action}: not found")).with_source(cause)
}
