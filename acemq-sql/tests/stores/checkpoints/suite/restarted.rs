//! A handler runs `ROLLBACK` and `BEGIN`, which undoes its checkpoint as a failover would.

use acemq::{
    Message,
    consume::{CommitError, TransactionClaim},
    health::HealthStatus,
    streams::{StreamCheckpointStore as _, TransactionalCheckpointStore as _},
};

use super::{
    Database, database,
    ledger::{Handled, Ledger, MOMENT, READER, Transaction, handled_up_to, take_effect},
};

/// Discards a first write of each even number.
async fn restart_if_even(message: Message<u64>, transaction: &mut Transaction) -> Handled {
    let number = *message.payload();
    if number.is_multiple_of(2) {
        take_effect(transaction, number).await?;
        sqlx::raw_sql("ROLLBACK; BEGIN").execute(&mut **transaction).await?;
    }
    take_effect(transaction, number).await?;
    Ok(())
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn restarted_transaction_commits_with_its_checkpoint() {
    let ledger = Ledger::open().await;
    // The first message also creates the checkpoint, and the last has no successor to save it.
    ledger.write(0..7).await;
    let start = ledger.reader().start_in_transaction(ledger.store.clone(), restart_if_even);
    let consumer = start.await.unwrap();
    handled_up_to(&consumer, 6).await;
    assert_eq!(ledger.effects().await, (7, 7));
    assert_eq!(ledger.place().await, Some(7));
    assert_eq!(ledger.mq.health().await.status, HealthStatus::Up);
    ledger.end().await;
}

#[database::test]
async fn rollback_without_begin_moves_no_checkpoint() {
    let database = Database::create().await;
    let store = database.checkpoints().await;
    let claim = store.begin("s", READER, None, 0..=0, MOMENT).await.unwrap().unwrap();
    let TransactionClaim::Owned(mut transaction) = claim else { panic!("not claimed") };
    sqlx::raw_sql("ROLLBACK").execute(&mut *transaction).await.unwrap();
    let outcome = store.commit(transaction).await;
    let Err(CommitError::RolledBack(error)) = outcome else { panic!("{outcome:?}") };
    assert!(error.to_string().contains("has ended the transaction"), "{error}");
    assert_eq!(store.load("s", READER).await.unwrap(), None);
}
