//! A purge keeps each row whose time it cannot read.

use std::time::{Duration, UNIX_EPOCH};

use acemq::{
    idempotency::IdempotencyStore as _, outbox::OutboxStore as _, saga::store::SagaStore as _,
};

const MINUTE: Duration = Duration::from_secs(60);

/// Gives each purged table a row with this time, and returns how many of them the purges keep.
macro_rules! kept {
    ($database:expr, $insert:literal, $time:expr) => {{
        let (database, time) = (&$database, $time);
        let (outbox, inbox) = (database.outbox().await, database.idempotency().await);
        let sagas = database.sagas().await;
        let rows = [
            ("acemq_idempotency", format!("VALUES ('a', 'CONFIRMED', NULL, {time}, {time})")),
            ("acemq_outbox_keys", format!("VALUES ('a', {time})")),
            (
                "acemq_outbox",
                format!("VALUES ('a', '', '', '', '', '', '{{}}', {time}, {time}, 0, NULL, NULL, NULL)"),
            ),
            (
                "acemq_saga",
                format!(
                    "(instance, saga, steps, status, state, version, claims, created_at, updated_at) \
                     VALUES ('s/a', 's', 'x', 'COMPLETED', '{{}}', 1, 0, {time}, {time})"
                ),
            ),
        ];
        for (table, row) in &rows {
            database.execute(&format!("{} INTO {table} {row}", $insert)).await;
        }
        inbox.purge_expired().await.unwrap();
        outbox.purge_published(MINUTE).await.unwrap();
        sagas.purge_finished(MINUTE).await.unwrap();
        let mut kept = 0;
        for (table, _) in rows {
            kept += database.execute(&format!("DELETE FROM {table}")).await;
        }
        kept
    }};
}

#[tokio::test]
async fn sqlite_purge_deletes_only_times_known_to_be_old() {
    let database = crate::support::sqlite::Database::create().await;
    let millis = UNIX_EPOCH.elapsed().unwrap().as_millis();
    for (time, kept) in [
        // Python and JDBC write milliseconds.
        ((millis + 3_600_000).to_string(), 4),
        ((millis - 3_600_000).to_string(), 0),
        ((millis / 1_000 + 3_600).to_string(), 4),
        ("julianday('now', '+1 hour')".to_owned(), 4),
        ("'01/02/2100'".to_owned(), 4),
        ("''".to_owned(), 4),
        ("'2020-01-01T00:00:00Z'".to_owned(), 0),
    ] {
        assert_eq!(kept!(database, "INSERT", &time), kept, "{time}");
    }
}

#[cfg(feature = "_mysql")]
#[tokio::test]
#[ignore = "needs MariaDB"]
async fn mariadb_purge_keeps_zero_dates() {
    let database = crate::support::mariadb::Database::create().await;
    assert_eq!(kept!(database, "INSERT IGNORE", "'0000-00-00'"), 4);
    assert_eq!(kept!(database, "INSERT IGNORE", "'2020-01-01'"), 0);
}
