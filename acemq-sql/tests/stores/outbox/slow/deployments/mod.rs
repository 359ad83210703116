//! All stores on servers as they are run in production.

mod grants;
mod pooler;
mod settings;
mod soak;
mod tables;

use std::{assert_matches, time::Duration};

use acemq::{
    Client, Envelope, OutboxRecord, Queue, Result,
    consume::{TransactionClaim, TransactionalStore},
    idempotency::{Claim, IdempotencyStore, TypedKey},
    saga::{
        SagaStatus,
        store::{NewSaga, SagaNext, SagaStore, SagaWrite},
    },
    schema::{SchemaFormat, SchemaRegistry},
    streams::{StreamCheckpointStore, TransactionalCheckpointStore},
    testing::MemoryBroker,
};
use acemq_sql::{
    SqlDatabase, SqlIdempotency, SqlOutbox, SqlSagaStore, SqlSchemaRegistry, SqlStreamCheckpoints,
};
use sqlx::{AssertSqlSafe, Executor, Pool};
use testkit::unique;

const SOON: Duration = Duration::from_secs(60);

async fn execute<DB: SqlDatabase>(pool: &Pool<DB>, sql: &str)
where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
{
    pool.execute(sqlx::raw_sql(AssertSqlSafe(sql.to_owned()))).await.unwrap();
}

async fn create_tables<DB: SqlDatabase>(pool: &Pool<DB>) {
    SqlOutbox::new(pool.clone()).create_table_if_absent().await.unwrap();
    SqlIdempotency::new(pool.clone()).create_table_if_absent().await.unwrap();
    SqlSagaStore::new(pool.clone()).create_table_if_absent().await.unwrap();
    SqlStreamCheckpoints::new(pool.clone()).create_table_if_absent().await.unwrap();
    SqlSchemaRegistry::new(pool.clone()).create_table_if_absent().await.unwrap();
}

/// A broker with the queue that [`add`] addresses.
async fn broker() -> (MemoryBroker, Client) {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    (broker, mq)
}

async fn add<DB: SqlDatabase>(pool: &Pool<DB>, outbox: &SqlOutbox<DB>, count: usize) {
    let record = |_| OutboxRecord::new("", "orders", "text/plain", "o", &Envelope::new("placed"));
    let records: Vec<_> = (0..count).map(record).map(Result::unwrap).collect();
    let mut transaction = pool.begin().await.unwrap();
    outbox.add_all(&mut transaction, &records).await.unwrap();
    transaction.commit().await.unwrap();
}

/// The stores other than the outbox, named as in the documented grants.
const STORES: [&str; 4] = ["Idempotency", "Sagas", "Checkpoints", "Schemas"];

/// Runs the reads and writes of one of [`STORES`].
async fn exercise<DB: SqlDatabase>(store: &str, pool: &Pool<DB>) -> Result<()> {
    let (pool, key) = (pool.clone(), unique("k"));
    match store {
        "Idempotency" => {
            let store = SqlIdempotency::new(pool);
            let claim = store.begin(&TypedKey::untyped(unique("k")), SOON).await?.unwrap();
            let TransactionClaim::Owned(transaction) = claim else { unreachable!() };
            store.commit(transaction).await.unwrap();
            let Claim::Owned(lease) = store.try_claim(&key).await? else { unreachable!() };
            assert!(store.renew(&lease).await?);
            store.release(&lease).await?;
            store.confirm(&lease).await?;
            assert_matches!(
                store.begin(&TypedKey::untyped(&key), SOON).await?.unwrap(),
                TransactionClaim::AlreadyConfirmed
            );
            store.purge_expired().await?;
        }
        "Sagas" => {
            let store = SqlSagaStore::new(pool);
            store.insert(&NewSaga::new(&*key, &*key, "x", "{}"), Duration::ZERO).await?.unwrap();
            let held = store.claim_due(&key, "x", 1, SOON).await?.remove(0);
            let done = SagaWrite::new(SagaStatus::Completed, "{}", SagaNext::Never);
            assert!(store.write(&held.claim, &done).await?);
            assert!(store.find(&key).await?.is_some());
            store.purge_finished(SOON * 60).await?;
        }
        "Checkpoints" => {
            let store = SqlStreamCheckpoints::new(pool);
            let claim = store.begin("log", &key, None, 0..=0, SOON).await?.unwrap();
            let TransactionClaim::Owned(transaction) = claim else { unreachable!() };
            store.commit(transaction).await.unwrap();
            store.save("log", &key, 7).await?;
            assert_eq!(store.load_or_insert("log", &key, 0).await?, 7);
            assert!(store.forget("log", &key).await?);
        }
        _ => {
            let registry = SqlSchemaRegistry::new(pool);
            let id = registry.register("order", &SchemaFormat::Avro, &key).await?;
            assert!(registry.by_id(id).await?.is_some());
        }
    }
    Ok(())
}
