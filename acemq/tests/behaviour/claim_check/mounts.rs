//! The file store while its disk is not mounted.

use std::{fs, path::PathBuf};

use acemq::{
    ErrorKind,
    claim_check::{ClaimCheckStore as _, FileClaimCheckStore},
};
use bytes::Bytes;
use tempfile::{TempDir, tempdir};

const SCAN: Bytes = Bytes::from_static(b"a scan");

/// A directory that can be moved away, as if it were unmounted.
struct Disk(TempDir);

impl Disk {
    fn mounted() -> Self {
        let disk = Self(tempdir().unwrap());
        // As the manual advises.
        fs::create_dir_all(disk.path().join(".acemq-store")).unwrap();
        disk
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("claims")
    }

    fn unmount(&self) {
        fs::rename(self.path(), self.0.path().join("away")).unwrap();
    }

    /// Fails if a file was written to the mount point.
    fn mount(&self) {
        fs::rename(self.0.path().join("away"), self.path()).unwrap();
    }
}

async fn assert_outage(store: &FileClaimCheckStore, key: &str) {
    let errors = [
        store.put(SCAN).await.unwrap_err(),
        store.get(key).await.unwrap_err(),
        store.delete(key).await.unwrap_err(),
    ];
    for error in errors {
        assert!(error.is_transient() && error.to_string().contains("mounted"), "{error}");
    }
}

#[tokio::test]
async fn directory_missing_after_start_is_outage_and_not_created() {
    let disk = Disk::mounted();
    let key = FileClaimCheckStore::new(disk.path()).put(SCAN).await.unwrap();
    let unused = FileClaimCheckStore::new(disk.path());
    disk.unmount();
    assert_outage(&unused, &key).await;
    assert!(!disk.path().exists());

    disk.mount();
    assert_eq!(unused.get(&key).await.unwrap(), SCAN);
    unused.put(SCAN).await.unwrap();
}

#[tokio::test]
async fn empty_mount_point_is_outage_not_expiry() {
    let disk = Disk::mounted();
    let store = FileClaimCheckStore::new(disk.path());
    let key = store.put(SCAN).await.unwrap();
    disk.unmount();
    fs::create_dir(disk.path()).unwrap();
    assert_outage(&store, &key).await;

    disk.mount();
    assert_eq!(store.get(&key).await.unwrap(), SCAN);
}

#[tokio::test]
async fn directory_with_payloads_is_store_without_marker() {
    let disk = Disk::mounted();
    let store = FileClaimCheckStore::new(disk.path());
    let key = store.put(SCAN).await.unwrap();
    fs::remove_dir(disk.path().join(".acemq-store")).unwrap();
    assert_eq!(store.get(&key).await.unwrap(), SCAN);

    store.put(SCAN).await.unwrap();
    store.delete(&key).await.unwrap();
    assert_eq!(store.get(&key).await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn replica_that_starts_without_mount_stores_nothing() {
    const KEY: &str = "0d9c7b52-8d42-4c55-9a86-0f8e3a7c2b11";
    let disk = Disk(tempdir().unwrap());
    assert_outage(&FileClaimCheckStore::new(disk.path()), KEY).await;
    assert!(!disk.path().exists());

    fs::create_dir(disk.path()).unwrap();
    assert_outage(&FileClaimCheckStore::new(disk.path()), KEY).await;
    fs::write(disk.path().join("NOT_MOUNTED"), "").unwrap();
    assert_outage(&FileClaimCheckStore::new(disk.path()), KEY).await;
    assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 1);
}
