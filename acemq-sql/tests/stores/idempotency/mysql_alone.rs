//! Behaviour specific to MySQL and MariaDB.

use std::assert_matches;

use acemq::{
    ErrorKind,
    idempotency::{Claim, IdempotencyStore},
};

use super::database::{self, COLLATION, Database, Idempotency, OUR_COLLATION};
use crate::support::changed;

// promise: BX-11
#[database::test]
async fn key_table_with_loose_collation_is_rejected() {
    let database = Database::create().await;
    let without_padding = match COLLATION {
        "utf8mb4_0900_bin" => "utf8mb4_0900_ai_ci",
        _ => "utf8mb4_unicode_nopad_ci",
    };
    for (table, collation) in
        [("a", "utf8mb4_general_ci"), ("b", "utf8mb4_bin"), ("c", without_padding)]
    {
        let store = Idempotency::new(database.pool.clone()).table(table).unwrap();
        let (ours, other) = (OUR_COLLATION, format!("COLLATE={collation}"));
        database.execute(&changed(store.schema_statements(), ours, &other)).await;
        let error = store.try_claim("k").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(collation), "{error}");

        // The error includes the fix.
        let key = format!("message_id VARCHAR(255) COLLATE {COLLATION} NOT NULL");
        database.execute(&format!("ALTER TABLE {table} MODIFY {key}")).await;
        assert_matches!(store.try_claim("k").await.unwrap(), Claim::Owned(_));
    }
}

#[database::test]
async fn renewal_that_changes_no_row_keeps_claim_without_found_rows() {
    let database = Database::create().await;
    database.idempotency().await;
    // A frozen clock has the same effect as a column that stores whole seconds.
    let pool = sqlx::mysql::MySqlPoolOptions::new().max_connections(1);
    let pool = pool.connect_with(database.options().found_rows(false)).await.unwrap();
    sqlx::raw_sql("SET timestamp = UNIX_TIMESTAMP()").execute(&pool).await.unwrap();
    let store = Idempotency::new(pool);
    let Claim::Owned(lease) = store.try_claim("k").await.unwrap() else { panic!("a new key") };
    assert!(store.renew(&lease).await.unwrap());
    store.confirm(&lease).await.unwrap();
    assert!(!store.renew(&lease).await.unwrap());
}
