//! The file system store.

use std::{
    fs::{self, File, Metadata, OpenOptions},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
};

use bytes::Bytes;

use super::{
    ClaimCheckStore, DEFAULT_LARGEST_OBJECT, blocking, buffer, checksum,
    key::{self, PARTIAL},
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
/// The first `put` creates the directory. Permissions follow the process umask; anyone with read
/// access can read the payloads.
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
/// let key = store.put(Bytes::from_static(b"a scan")).await?;
/// assert_eq!(std::fs::read(directory.join(&key)).unwrap(), b"a scan");
/// assert_eq!(store.get(&key).await?, "a scan");
/// # std::fs::remove_dir_all(&directory).unwrap();
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct FileClaimCheckStore {
    directory: PathBuf,
    largest_object: u64,
}

impl FileClaimCheckStore {
    /// Creates a store in `directory`.
    #[must_use]
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into(), largest_object: DEFAULT_LARGEST_OBJECT }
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
        Ok(self.directory.join(key))
    }
}

impl ClaimCheckStore for FileClaimCheckStore {
    async fn put(&self, payload: Bytes) -> Result<String> {
        let action = format!("put a payload into {}", self.directory.display());
        let bytes = payload.len() as u64;
        if bytes > self.largest_object {
            return Err(too_large(&action, bytes, self.largest_object));
        }
        let directory = self.directory.clone();
        blocking(action, move |action| {
            let key = checksum::new_key(&payload);
            write(&directory, &key, &payload).map_err(|cause| failed(action, cause))?;
            Ok(key)
        })
        .await
    }

    async fn get(&self, key: &str) -> Result<Bytes> {
        let path = self.path(key)?;
        let largest = self.largest_object;
        let action = format!("read {}", path.display());
        let key = key.to_owned();
        blocking(action, move |action| {
            let payload = read(action, &path, largest)?;
            checksum::verify(action, &key, &payload)?;
            Ok(payload)
        })
        .await
    }

    async fn delete(&self, key: &str) -> Result<()> {
        let path = self.path(key)?;
        let action = format!("delete {}", path.display());
        blocking(action, move |action| match fs::remove_file(&path) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(failed(action, cause)),
            Ok(()) | Err(_) => Ok(()),
        })
        .await
    }
}

fn failed(action: &str, cause: io::Error) -> Error {
    Error::new(ErrorKind::Store, format!("cannot {action}: {cause}")).with_quoted_source(cause)
}

fn write(directory: &Path, key: &str, payload: &[u8]) -> io::Result<()> {
    let partial = directory.join(format!("{key}{PARTIAL}"));
    let written = create(directory, &partial).and_then(|mut file| {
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

fn create(directory: &Path, file: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    match options.open(file) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => {
            create_dir_synced(directory)?;
            options.open(file)
        }
        opened => opened,
    }
}

/// Creates a directory and its missing parents, and syncs each new entry.
fn create_dir_synced(directory: &Path) -> io::Result<()> {
    if directory.as_os_str().is_empty() || directory.is_dir() {
        return Ok(());
    }
    let parent = directory.parent().unwrap_or_else(|| Path::new(""));
    create_dir_synced(parent)?;
    match fs::create_dir(directory) {
        Err(cause) if cause.kind() != io::ErrorKind::AlreadyExists => Err(cause),
        Ok(()) | Err(_) => sync(parent),
    }
}

#[cfg(unix)]
fn sync(directory: &Path) -> io::Result<()> {
    let here = directory.as_os_str().is_empty();
    File::open(if here { Path::new(".") } else { directory })?.sync_all()
}

/// Other platforms cannot open a directory as a file.
#[cfg(not(unix))]
fn sync(_directory: &Path) -> io::Result<()> {
    Ok(())
}

fn read(action: &str, path: &Path, largest: u64) -> Result<Bytes> {
    let read_error = |cause| read_error(action, path, cause);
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
fn read_error(action: &str, path: &Path, cause: io::Error) -> Error {
    if cause.kind() != io::ErrorKind::NotFound {
        return failed(action, cause);
    }
    // An unmounted disk does not mean that the payload is lost.
    let (kind, what) = match path.parent() {
        Some(directory) if !directory.as_os_str().is_empty() && !directory.is_dir() => {
            (ErrorKind::Store, "no such directory; is the disk mounted?")
        }
        Some(_) | None => (ErrorKind::NotFound, "not found"),
    };
    Error::new(kind, format!("cannot {action}: {what}")).with_source(cause)
}
