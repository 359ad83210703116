//! Layers that keep a transactional handler from finishing.

use std::{future::pending, sync::Arc, time::Duration};

use acemq::{
    Message, RetryPolicy,
    consume::{CommitError, Router, TransactionClaim, Transactional, TransactionalStore},
    idempotency::{TypedClaim, TypedKey},
    testing::MemoryBroker,
};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::timeout,
};

use super::fixture::SOON;

/// A table that a transaction locks until it ends, so one that stays open blocks the next.
#[derive(Clone, Default)]
struct Table(Arc<Mutex<Vec<String>>>);

struct Tx {
    table: OwnedMutexGuard<Vec<String>>,
    rows: Vec<String>,
}

impl Transactional for Table {
    type Transaction = Tx;

    async fn roll_back(&self, _: Tx) -> bool {
        false
    }

    fn is_conflict(&self, _: &(dyn std::error::Error + 'static)) -> bool {
        false
    }

    fn is_contention(&self, _: &(dyn std::error::Error + 'static)) -> bool {
        false
    }
}

impl TransactionalStore for Table {
    async fn begin(&self, key: &TypedKey, _: Duration) -> TypedClaim<TransactionClaim<Tx>> {
        let table = Arc::clone(&self.0).lock_owned().await;
        Ok(Ok(TransactionClaim::Owned(Tx { table, rows: vec![key.key().to_owned()] })))
    }

    async fn commit(&self, mut tx: Tx) -> Result<(), CommitError> {
        tx.table.append(&mut tx.rows);
        Ok(())
    }

    fn set_handler_timeout(&mut self, _: Duration) {}

    fn retention(&self) -> Option<Duration> {
        None
    }
}

type Calls = Arc<std::sync::Mutex<Vec<String>>>;

async fn book(calls: Calls, order: Message<u32>, tx: &mut Tx) -> anyhow::Result<()> {
    calls.lock().unwrap().push(order.id().to_owned());
    tx.rows.push(format!("booked {}", order.id()));
    if order.id() == "healthy" { Ok(()) } else { pending().await }
}

#[tokio::test(start_paused = true)]
async fn layer_that_skips_or_drops_next_rolls_back() {
    let (broker, table, calls) = (MemoryBroker::new(), Table::default(), Calls::default());
    let mq = acemq::connect(broker.url()).await.unwrap();
    let _consumer = mq
        .subscribe("orders", Router::with_state(Arc::clone(&calls)).on("placed", book))
        .retry(RetryPolicy::none())
        .consumer(|consumer| {
            consumer.layer(async |order, next| {
                if order.id() == "refused" {
                    return Err("the tenant is missing".into());
                }
                match timeout(Duration::from_secs(1), next.run()).await {
                    Ok(handled) => handled,
                    Err(_) if order.id() == "accepted" => Ok(()),
                    Err(elapsed) => Err(elapsed.into()),
                }
            })
        })
        .in_transaction(table.clone())
        .await
        .unwrap();
    for id in ["refused", "failed", "accepted", "healthy"] {
        mq.send_to_queue("orders", &1).message_type("placed").id(id).await.unwrap();
        broker.wait_until_idle(SOON).await.unwrap();
        assert!(table.0.try_lock().is_ok(), "the transaction of {id} is still open");
    }

    assert_eq!(*calls.lock().unwrap(), ["failed", "accepted", "healthy"]);
    assert_eq!(*table.0.lock().await, ["orders/healthy", "booked healthy"]);
    let dead = broker.messages::<u32>("orders.dlq").await.unwrap();
    assert_eq!(Vec::from_iter(dead.iter().map(Message::id)), ["refused", "failed"]);
}
