//! A store returns the stored bytes, from inside the store, or an error.

use std::fs;

use acemq::{
    ErrorKind,
    claim_check::{ClaimCheckStore as _, FileClaimCheckStore},
};
use tempfile::tempdir;

use super::stores::{WITHOUT_CHECKSUM, detects_damage, payload};

#[tokio::test]
async fn file_store_detects_damage() {
    let directory = tempdir().unwrap();
    let store = FileClaimCheckStore::new(directory.path());
    store.create_if_absent().await.unwrap();
    detects_damage(store, directory.path()).await;
}

#[cfg(unix)]
#[tokio::test]
async fn file_store_reads_only_regular_files() {
    use std::{os::unix::fs::symlink, process::Command};

    let outer = tempdir().unwrap();
    let [directory, mount, outside] =
        ["claims", "mount", "outside"].map(|it| outer.path().join(it));
    fs::create_dir(&directory).unwrap();
    fs::write(&outside, "not a payload").unwrap();
    // The directory itself may be a link.
    symlink(&directory, &mount).unwrap();
    let store = FileClaimCheckStore::new(mount);
    store.create_if_absent().await.unwrap();
    let key = store.put(payload(10)).await.unwrap();
    assert_eq!(store.get(&key).await.unwrap(), payload(10));

    symlink(&outside, directory.join(WITHOUT_CHECKSUM)).unwrap();
    assert!(Command::new("mkfifo").arg(directory.join("pipe")).status().unwrap().success());
    for key in [WITHOUT_CHECKSUM, "pipe"] {
        let error = store.get(key).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
        assert!(error.to_string().contains("not a regular file"), "{error}");
        store.delete(key).await.unwrap();
    }
    assert!(outside.exists());
}
