use std::assert_matches;

use acemq::{
    ErrorKind,
    idempotency::{Claim, IdempotencyStore},
};

use super::{
    database::{self, Database, Idempotency, KEY, LENGTHS_COUNT},
    own,
};
use crate::support::changed;

// promise: SU-1
#[database::test]
async fn missing_table_error_has_working_ddl() {
    let database = Database::create().await;
    let store = Idempotency::new(database.pool.clone()).table("shop_handled").unwrap();
    let error = store.try_claim("k").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    for statement in store.schema_statements() {
        assert!(error.to_string().contains(&statement), "{error}");
        database.execute(&statement).await;
    }
    own(&store, "k").await;
    store.create_table_if_absent().await.unwrap();
    assert_eq!(store.size().await.unwrap(), 1);
}

#[database::test]
async fn foreign_table_is_rejected_naming_columns() {
    let database = Database::create().await;
    database
        .execute(
            "CREATE TABLE acemq_idempotency (message_id VARCHAR(255) PRIMARY KEY, \
             state VARCHAR(16) NOT NULL, claimed_by VARCHAR(64), recorded_at BIGINT NOT NULL, \
             expires_at BIGINT NOT NULL)",
        )
        .await;
    let python = Idempotency::new(database.pool.clone()).try_claim("k").await.unwrap_err();
    assert_eq!(python.kind(), ErrorKind::Config);
    assert!(python.to_string().contains("recorded_at is of type"), "{python}");
    database
        .execute(&format!(
            "CREATE TABLE go_table ({KEY} VARCHAR(255) PRIMARY KEY, \
             handled_at TIMESTAMP, confirmed BOOLEAN DEFAULT FALSE)"
        ))
        .await;
    let go = Idempotency::new(database.pool.clone()).table("go_table").unwrap();
    let go = go.try_claim("k").await.unwrap_err().to_string();
    assert!(go.contains("message_id, state, claimed_by"), "{go}");
}

#[database::test]
async fn unsuitable_key_table_is_rejected_with_reason() {
    let database = Database::create().await;
    for (table, ours, other, fault) in [
        ("a", " PRIMARY KEY", "", "message_id is not its primary key"),
        ("b", "expires_at ", "note VARCHAR(9) NOT NULL, expires_at ", "have no default: note"),
        ("c", "message_id VARCHAR(255)", "message_id VARCHAR(64)", "must hold 255 characters"),
    ] {
        let store = Idempotency::new(database.pool.clone()).table(table).unwrap();
        database.execute(&changed(store.schema_statements(), ours, other)).await;
        let claimed = store.try_claim("k").await;
        if table == "c" && !LENGTHS_COUNT {
            assert_matches!(claimed.unwrap(), Claim::Owned(_));
            continue;
        }
        let error = claimed.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(fault), "{error}");
    }
}

#[database::test]
async fn stores_are_isolated_by_table_and_schema() {
    let database = Database::create().await;
    let first = database.idempotency().await;
    let longest = "n".repeat(50);
    let second = Idempotency::new(database.pool.clone()).table(&longest).unwrap();
    second.create_table_if_absent().await.unwrap();
    let (schema, pool) = database.another_schema().await;
    let third = Idempotency::new(pool).schema(&schema).unwrap();
    assert_eq!(third.try_claim("k").await.unwrap_err().kind(), ErrorKind::NotFound);
    third.create_table_if_absent().await.unwrap();
    for store in [&first, &second, &third] {
        let lease = own(store, "k").await;
        store.confirm(&lease).await.unwrap();
        assert_eq!(store.size().await.unwrap(), 1);
        assert_eq!(store.purge_expired().await.unwrap(), 0);
    }
    let too_long = Idempotency::new(database.pool.clone()).table(&"n".repeat(51)).unwrap_err();
    assert_eq!(too_long.kind(), ErrorKind::Config);
}

// promise: SU-1
#[database::test]
async fn created_table_matches_printed_ddl() {
    let database = Database::create().await;
    let [made, printed] = ["made_handled", "printed_handled"]
        .map(|table| Idempotency::new(database.pool.clone()).table(table).unwrap());
    made.create_table_if_absent().await.unwrap();
    for statement in printed.schema_statements() {
        database.execute(&statement).await;
    }
    let made = database.describe("made_handled").await;
    assert_eq!(made, database.describe("printed_handled").await);
    assert!(made.contains("expires_at") && made.contains("TABLE_expiry"), "{made}");
}

// promise: ID-14
#[database::test]
async fn store_rejects_non_identifier_table_or_schema() {
    let database = Database::create().await;
    let store = || Idempotency::new(database.pool.clone());
    let name = "handled\"; DROP TABLE orders; --";
    assert_eq!(store().table(name).unwrap_err().kind(), ErrorKind::Config);
    assert_eq!(store().schema(name).unwrap_err().kind(), ErrorKind::Config);
}
