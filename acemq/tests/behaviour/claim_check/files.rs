//! Behaviour specific to the file store.

use std::{fs, path::Path};

use acemq::{
    ErrorKind,
    claim_check::{ClaimCheckStore as _, FileClaimCheckStore},
};
use bytes::Bytes;
use tempfile::{TempDir, tempdir};

use super::stores::payload;

async fn in_a_folder() -> (FileClaimCheckStore, TempDir) {
    let folder = tempdir().unwrap();
    let store = FileClaimCheckStore::new(folder.path());
    store.create_if_absent().await.unwrap();
    (store, folder)
}

/// The names of the files.
fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let files = entries.map(Result::unwrap).filter(|entry| entry.path().is_file());
    files.map(|entry| entry.file_name().into_string().unwrap()).collect()
}

#[tokio::test]
async fn payload_is_one_file_named_by_key() {
    let (store, folder) = in_a_folder().await;
    let key = store.put(Bytes::from_static(b"a scan")).await.unwrap();
    assert_eq!(names(folder.path()), [&*key]);
    assert_eq!(fs::read(folder.path().join(&key)).unwrap(), b"a scan");
}

#[tokio::test]
async fn files_written_by_other_libraries_are_read() {
    let (store, folder) = in_a_folder().await;
    for key in ["0d9c7b52-8d42-4c55-9a86-0f8e3a7c2b11", "from.Java_1"] {
        fs::write(folder.path().join(key), key).unwrap();
        assert_eq!(store.get(key).await.unwrap(), key);
    }
}

#[tokio::test]
async fn partial_file_from_crash_is_never_read() {
    let (store, folder) = in_a_folder().await;
    let key = "0d9c7b52-8d42-4c55-9a86-0f8e3a7c2b11";
    let partial = format!("{key}.partial");
    fs::write(folder.path().join(&partial), "half a sc").unwrap();

    assert_eq!(store.get(key).await.unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(store.get(&partial).await.unwrap_err().kind(), ErrorKind::Decode);
    assert_eq!(store.delete(&partial).await.unwrap_err().kind(), ErrorKind::Decode);
    assert_eq!(names(folder.path()), [partial]);
}

#[tokio::test]
async fn failed_write_is_transient_and_leaves_no_file() {
    let folder = tempdir().unwrap();
    let occupied = folder.path().join("claims");
    fs::write(&occupied, "not a directory").unwrap();
    let store = FileClaimCheckStore::new(&occupied);
    let error = store.put(payload(10)).await.unwrap_err();
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Store, true), "{error}");
    assert!(error.to_string().contains("claims"), "{error}");
    assert_eq!(names(folder.path()), ["claims"]);

    assert_eq!(store.create_if_absent().await.unwrap_err().kind(), ErrorKind::Store);
    fs::remove_file(&occupied).unwrap();
    store.create_if_absent().await.unwrap();
    store.put(payload(10)).await.unwrap();
}

#[tokio::test]
async fn missing_directory_is_transient_error() {
    let folder = tempdir().unwrap();
    let store = FileClaimCheckStore::new(folder.path().join("not-mounted"));
    let error = store.get("0d9c7b52-8d42-4c55-9a86-0f8e3a7c2b11").await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    assert!(error.to_string().contains("mounted"), "{error}");
}

#[tokio::test]
async fn directory_under_key_is_not_found() {
    let (store, folder) = in_a_folder().await;
    fs::create_dir(folder.path().join("folder")).unwrap();
    assert_eq!(store.get("folder").await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn oversized_payload_is_rejected_on_put_and_get() {
    let (store, folder) = in_a_folder().await;
    let small = store.clone().largest_object(1_000);
    small.put(payload(1_000)).await.unwrap();
    let key = store.put(payload(1_001)).await.unwrap();
    for error in [small.put(payload(1_001)).await.unwrap_err(), small.get(&key).await.unwrap_err()]
    {
        assert_eq!(error.kind(), ErrorKind::TooLarge);
        let text = error.to_string();
        assert!(text.contains("1001") && text.contains("1000"), "{text}");
    }
    assert_eq!(names(folder.path()).len(), 2);
}
