//! Behaviour specific to SQLite, where the leader lock is a file.

use std::{process::Command, time::Duration};

use acemq::{ErrorKind, consume::Transactional as _, outbox::OutboxStore};
use sqlx::sqlite::SqlitePoolOptions;

use super::database::{Database, Idempotency, Outbox};
use crate::support::record;

const NOW: Duration = Duration::ZERO;
const SOON: Duration = Duration::from_secs(20);

// promise: BX-5
#[cfg_attr(not(target_os = "linux"), ignore = "needs flock(1)")]
#[tokio::test]
#[ignore = "needs flock"]
async fn other_process_holds_leader_lock_until_exit() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    outbox.lead(NOW).await.unwrap().unwrap().release().await;
    // A program that locks the same file, as a relay of another process does.
    let file = database.file("test.sqlite-acemq_outbox.relay");
    let mut other =
        Command::new("flock").arg("--no-fork").arg(&file).args(["sleep", "600"]).spawn().unwrap();
    testkit::eventually("the other one leads", SOON, async || {
        // Released immediately, so that it does not block the next attempt.
        match outbox.lead(NOW).await.unwrap() {
            Some(lock) => lock.release().await,
            None => return true,
        }
        false
    })
    .await;
    assert!(other.try_wait().unwrap().is_none(), "the other one has ended");
    other.kill().unwrap();
    other.wait().unwrap();
    assert!(outbox.lead(SOON).await.unwrap().is_some());
}

#[tokio::test]
async fn lock_file_error_names_file() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    std::fs::create_dir(database.file("test.sqlite-acemq_outbox.relay")).unwrap();
    let error = outbox.lead(NOW).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Store);
    assert!(testkit::said_once(&error).contains("acemq_outbox.relay"), "{error}");
}

#[tokio::test]
async fn in_memory_database_has_one_leader() {
    let pool = SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await;
    let outbox = Outbox::new(pool.unwrap());
    outbox.create_table_if_absent().await.unwrap();
    let lock = outbox.lead(NOW).await.unwrap().unwrap();
    assert!(outbox.clone().lead(NOW).await.unwrap().is_none());
    lock.release().await;
    assert!(outbox.lead(NOW).await.unwrap().is_some());
}

/// A read-only directory has an extended code too, but does not stop root.
#[tokio::test]
async fn extended_read_only_code_is_refusal_that_waits() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.sqlite");
    let url = format!("sqlite://{}?mode=rwc", file.display());
    let pool = SqlitePoolOptions::new().max_connections(1).connect(&url).await.unwrap();
    let outbox = Outbox::new(pool.clone());
    outbox.create_table_if_absent().await.unwrap();
    std::fs::rename(&file, folder.path().join("moved.sqlite")).unwrap();
    for _ in 0..2 {
        let mut transaction = pool.begin().await.unwrap();
        let error = outbox.add(&mut transaction, &record("a")).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Refused, "{error}");
        assert!(error.to_string().ends_with("readonly database"), "{error}");
        assert!(Idempotency::new(pool.clone()).is_contention(&error));
    }
}
