//! Behaviour specific to SQLite.

use acemq::Message;
use sqlx::Connection as _;

use super::suite::{Handled, Shop, Transaction, settled, take_effect};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_that_ended_inside_a_savepoint_is_not_reported_as_committed() {
    let shop = Shop::open().await;
    let handler = async |message: Message<String>, transaction: &mut Transaction| -> Handled {
        take_effect(transaction, &message).await?;
        let mut savepoint = transaction.begin().await?;
        // The conflict rolls back the whole transaction, which sqlx notices in `rollback`.
        let conflict = "CREATE TABLE once (n UNIQUE); INSERT OR ROLLBACK INTO once VALUES (1), (1)";
        sqlx::raw_sql(conflict).execute(&mut *savepoint).await.unwrap_err();
        let _ = savepoint.rollback().await;
        Ok(())
    };
    let consumer = shop.consumer().start_in_transaction(shop.store.clone(), handler).await.unwrap();
    shop.send("o-1").await;
    let reason = shop.dead_letter_reason().await;
    assert!(reason.contains("has ended the transaction"), "{reason}");
    settled(&consumer, 0).await;
    assert_eq!((shop.effects().await, shop.confirmed().await), (0, 0));
}
