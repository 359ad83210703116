use super::{FUTURE, hours_ago};
use crate::database::Database;

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn idempotency_keys_are_counted_and_purged() {
    let past = &*hours_ago(30);
    let keys = [
        (40, "CONFIRMED", FUTURE),
        (3, "CLAIMED", FUTURE),
        (2, "CLAIMED", past),
        (1200, "CONFIRMED", past),
    ];
    let rows = keys.iter().flat_map(|(count, state, expires)| {
        (0..*count)
            .map(move |key| format!("('orders/{count}-{key}', '{state}', {past}, {expires})"))
    });
    let insert = format!(
        "INSERT INTO acemq_idempotency (message_id, state, recorded_at, expires_at) VALUES {}",
        rows.collect::<Vec<_>>().join(", ")
    );
    for database in Database::all().await {
        database.migrate("idempotency").await;
        database.run(&insert).await;
        let transcript = database.transcript(&[
            "idempotency status",
            "idempotency purge",
            "idempotency schema --apply",
            "idempotency status --json",
            "idempotency schema --dialect postgres",
        ]);
        insta::assert_snapshot!("keys", transcript);
    }
}
