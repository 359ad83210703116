//! Behaviour specific to PostgreSQL.

use std::time::Duration;

use acemq::{
    ErrorKind,
    consume::{CommitError, TransactionClaim},
    streams::{StreamCheckpointStore, TransactionalCheckpointStore as _},
};
use sqlx::AssertSqlSafe;

use super::database::{Checkpoints, Database};
use crate::support::changed;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn included_column_is_not_part_of_primary_key() {
    let database = Database::create().await;
    let store = Checkpoints::new(database.pool.clone());
    let ours = "(stream_name, reader_name))";
    let including = "(stream_name, saved_at) INCLUDE (reader_name))";
    database.execute(&changed(store.schema_statements(), ours, including)).await;
    let error = store.load("log", "reader").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("reader_name is not part of"), "{error}");
}

/// The store must not take this error for that of an adapter's check for a restarted transaction.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn deferred_trigger_with_invalid_cast_fails_commit() {
    let database = Database::create().await;
    let store = database.checkpoints().await;
    let claim =
        store.begin("log", "reader", None, 0..=0, Duration::from_secs(1)).await.unwrap().unwrap();
    let TransactionClaim::Owned(mut transaction) = claim else { panic!("not claimed") };
    let write = "CREATE TABLE orders (id INT); \
        CREATE FUNCTION misread() RETURNS trigger LANGUAGE plpgsql \
        AS 'BEGIN PERFORM ''maybe''::bool; RETURN NULL; END'; \
        CREATE CONSTRAINT TRIGGER misread AFTER INSERT ON orders INITIALLY DEFERRED \
        FOR EACH ROW EXECUTE FUNCTION misread(); \
        INSERT INTO orders VALUES (0)";
    sqlx::raw_sql(write).execute(&mut *transaction).await.unwrap();
    let outcome = store.commit(transaction).await;
    let Err(CommitError::RolledBack(error)) = outcome else { panic!("{outcome:?}") };
    assert!(format!("{error:?}").contains("22P02"), "{error:?}");
    assert_eq!(store.load("log", "reader").await.unwrap(), None);
}

/// The build waits for every older snapshot in the database, up to the pool's `lock_timeout`.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn running_handler_does_not_delay_concurrent_index_build() {
    let database = Database::create().await;
    let store = database.checkpoints().await;
    database.execute("CREATE TABLE orders (id INT)").await;
    let claim =
        store.begin("log", "reader", None, 0..=0, Duration::from_secs(1)).await.unwrap().unwrap();
    let TransactionClaim::Owned(transaction) = claim else { panic!("not claimed") };
    database.execute("CREATE INDEX CONCURRENTLY ON orders (id)").await;
    store.commit(transaction).await.unwrap();
    assert_eq!(store.load("log", "reader").await.unwrap(), Some(1));
}

/// Each script clears the transaction's mark. No setting but the first lets a checkpoint be written.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn handler_that_resets_or_restarts_commits_under_its_own_settings() {
    let database = Database::create().await;
    let store = database.checkpoints().await;
    database.execute("CREATE TABLE orders (id INT)").await;
    let mut offset = 0;
    for setting in [
        "",
        "SET LOCAL ROLE pg_database_owner",
        "SET LOCAL search_path = shop",
        "SET TRANSACTION READ ONLY",
    ] {
        for script in [
            format!("INSERT INTO orders VALUES (7); {setting}; RESET ALL"),
            format!("ROLLBACK; BEGIN; INSERT INTO orders VALUES (7); {setting}"),
            format!("ROLLBACK AND CHAIN; INSERT INTO orders VALUES (7); {setting}"),
            format!("COMMIT; BEGIN; INSERT INTO orders VALUES (7); {setting}"),
        ] {
            let claim = store
                .begin("log", "reader", None, offset..=offset, Duration::from_secs(1))
                .await
                .unwrap()
                .unwrap();
            let TransactionClaim::Owned(mut transaction) = claim else { panic!("not claimed") };
            sqlx::raw_sql(AssertSqlSafe(&*script)).execute(&mut *transaction).await.unwrap();
            store.commit(transaction).await.expect(&script);
            offset += 1;
            assert_eq!(store.load("log", "reader").await.unwrap(), Some(offset), "{script}");
            assert_eq!(database.count("orders").await, offset, "{script}");
        }
    }
}
