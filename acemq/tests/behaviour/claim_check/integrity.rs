//! A store returns the stored bytes, from inside the store, or an error.

use std::{fs, path::Path};

use acemq::{
    ClaimCheck, ClaimCheckStore, Decode as _, Encode as _, ErrorKind, FileClaimCheckStore, RawBytes,
};
use tempfile::tempdir;

use super::stores::payload;

/// The key of "a scan", computed with Python's hashlib.
const WITH_CHECKSUM: &str = "0d9c7b52-8d42-8c55-b931-6caa80edbaaa";
const WITHOUT_CHECKSUM: &str = "0d9c7b52-8d42-4c55-9a86-0f8e3a7c2b11";

async fn detects_damage(store: impl ClaimCheckStore, directory: &Path) {
    for key in [WITH_CHECKSUM, WITHOUT_CHECKSUM] {
        fs::write(directory.join(key), "a scan").unwrap();
        assert_eq!(store.get(key).await.unwrap(), "a scan");
    }
    for partial in ["a.partial", "b.PARTIAL", "c.partial."] {
        fs::write(directory.join(partial), "a sc").unwrap();
        assert_eq!(store.get(partial).await.unwrap_err().kind(), ErrorKind::Decode);
    }
    let codec = ClaimCheck::new(RawBytes::default(), store).threshold(0);
    let body = codec.encode(&payload(1_000)).await.unwrap();
    let file = directory.join(ClaimCheck::key_of(&body).unwrap());
    let mut flipped = payload(1_000).to_vec();
    flipped[500] ^= 1;
    for damaged in [payload(0), payload(999), payload(1_001), flipped.into()] {
        fs::write(&file, damaged).unwrap();
        let error = codec.decode(body.clone(), None).await.unwrap_err();
        assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Decode, false));
        assert!(error.to_string().contains("checksum mismatch"), "{error}");
    }
    fs::write(&file, payload(1_000)).unwrap();
    assert_eq!(codec.decode(body, None).await.unwrap(), payload(1_000));
}

#[tokio::test]
async fn file_store_detects_damage() {
    let directory = tempdir().unwrap();
    detects_damage(FileClaimCheckStore::new(directory.path()), directory.path()).await;
}

#[cfg(feature = "object-store")]
#[tokio::test]
async fn object_store_detects_damage_and_stays_under_its_root() {
    use acemq::{ObjectClaimCheckStore, object_store::local::LocalFileSystem};

    let outer = tempdir().unwrap();
    let directory = outer.path().join("claims");
    fs::create_dir(&directory).unwrap();
    let objects = LocalFileSystem::new_with_prefix(&directory).unwrap();
    let store = ObjectClaimCheckStore::new(std::sync::Arc::new(objects));
    detects_damage(store.clone(), &directory).await;

    fs::write(outer.path().join("outside"), "not a payload").unwrap();
    assert_eq!(store.prefix("..").get("outside").await.unwrap_err().kind(), ErrorKind::NotFound);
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
