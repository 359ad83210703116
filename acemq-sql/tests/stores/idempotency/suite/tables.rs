use std::assert_matches;

use acemq::{
    ErrorKind,
    idempotency::{Claim, IdempotencyStore},
};

use super::database::{self, Database, Idempotency, KEY, LENGTHS_COUNT};
use crate::support::changed;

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
