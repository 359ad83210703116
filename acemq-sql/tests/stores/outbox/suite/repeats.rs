//! Records whose id is already in the table.

use acemq::ErrorKind;

use super::{
    add,
    database::{self, Database},
    event, placed,
};
use crate::support::{claim, ids, needs_rerun};

// promise: OB-18
#[database::test]
async fn add_with_reused_id_is_conflict_naming_both() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add(&database, &outbox, &[placed("committed").await]).await;
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &placed("open").await).await.unwrap();
    for id in ["committed", "open"] {
        for (exchange, key, message_type) in [
            ("Shop", "orders", "placed"),
            ("shop", "orders ", "placed"),
            ("shop", "orders", "paid"),
        ] {
            let other = event(id, exchange, key, message_type).await;
            let error = outbox.add(&mut transaction, &other).await.unwrap_err();
            assert_eq!((error.kind(), error.message_id()), (ErrorKind::Conflict, Some(id)));
            let text = error.to_string();
            let added =
                format!("exchange {exchange:?}, routing key {key:?}, type {message_type:?}");
            let stored = r#"exchange "shop", routing key "orders", type "placed""#;
            assert!(text.contains(&added) && text.contains(stored), "{text}");
        }
    }
    transaction.commit().await.unwrap();
    assert_eq!(ids(&claim(&outbox, 9).await), ["committed", "open"]);
}

// promise: OB-18
#[database::test]
async fn add_all_fails_on_conflict_in_table_or_batch() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add(&database, &outbox, &[placed("stored").await]).await;
    for id in ["stored", "new"] {
        let other = event(id, "shop", "audit", "placed").await;
        let records = [placed("new").await, other, placed("last").await];
        let mut transaction = database.pool.begin().await.unwrap();
        let error = outbox.add_all(&mut transaction, &records).await.unwrap_err();
        assert_eq!((error.kind(), error.message_id()), (ErrorKind::Conflict, Some(id)), "{error}");
        transaction.rollback().await.unwrap();
    }
}

// promise: OB-18
#[database::test]
async fn repeated_id_with_other_body_is_ignored() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let first = placed("z").await;
    add(&database, &outbox, std::slice::from_ref(&first)).await;
    add(&database, &outbox, &[placed("z").await]).await;
    add(&database, &outbox, &[placed("y").await, placed("z").await, placed("x").await]).await;
    let claimed = claim(&outbox, 9).await;
    assert_eq!(ids(&claimed), ["z", "y", "x"]);
    assert_eq!(claimed[0].content().unwrap(), &first);
}

// promise: OB-18
#[database::test]
async fn concurrent_adds_conflict_only_on_other_destination() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    for id in (0..10).map(|n| n.to_string()) {
        let write = async |key| {
            let record = event(&id, "shop", key, "placed").await;
            let mut transaction = database.pool.begin().await.unwrap();
            if database.allows_concurrent_writers() {
                // On MySQL, this snapshot hides the row that wins.
                let read = sqlx::query("SELECT count(*) FROM acemq_outbox");
                read.execute(&mut *transaction).await.unwrap();
            }
            let mut added = outbox.add(&mut transaction, &record).await;
            if needs_rerun(&added) {
                transaction = database.pool.begin().await.unwrap();
                added = outbox.add(&mut transaction, &record).await;
            }
            transaction.commit().await.unwrap();
            (key, added.map_err(|error| error.kind()))
        };
        let results: [_; 4] = tokio::join!(write("a"), write("b"), write("a"), write("b")).into();
        let row = format!("FROM acemq_outbox WHERE id = '{id}'");
        let winner = database.text("routing_key", &row).await.unwrap();
        for (key, added) in results {
            assert_eq!(added, if key == winner { Ok(()) } else { Err(ErrorKind::Conflict) });
        }
    }
}
