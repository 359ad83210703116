//! A saga that waits, is cancelled and runs its hook through another client's transactions.

use std::time::Duration;

use acemq::{
    Saga,
    consume::{TransactionClaim, TransactionalStore as _},
    idempotency::TypedKey,
    saga::{CancelOutcome, NotifyOutcome, SagaFailure, SagaStatus, StepContext},
};
use acemq_sql::{
    PostgresSagaStore,
    driver::{self, Execute as _, Tx},
};
use testkit::eventually;

use super::{
    Client,
    suite::{SOON, inbox},
};

async fn paid<C: Client>((): (), _: StepContext, tx: &mut Tx<C>) -> anyhow::Result<Option<()>> {
    // The clients share no way to read a row, but this fails without one.
    Ok(tx.run_script("SELECT 1 / count(*) FROM payments").await.ok())
}

async fn failed<C: Client>(
    failure: SagaFailure<()>,
    step: StepContext,
    tx: &mut Tx<C>,
) -> anyhow::Result<()> {
    let insert = format!("INSERT INTO failures VALUES ('{} {}')", step.id(), failure.cause);
    tx.run_script(&insert).await.map_err(anyhow::Error::from_boxed)
}

// promises: SG-18, SG-19, SG-21
pub(super) async fn is_notified_and_cancelled<C: Client>(url: &str) {
    let pool = driver::connect(url).await.unwrap();
    sqlx::raw_sql("CREATE TABLE payments (id TEXT); CREATE TABLE failures (id TEXT)")
        .execute(&pool)
        .await
        .unwrap();
    let client = C::connect(url).await.unwrap();
    let store = PostgresSagaStore::new(pool.clone()).driver(client.clone());
    store.create_table_if_absent().await.unwrap();
    let saga = Saga::durable("order", store)
        .on_failure(failed::<C>)
        .wait_until("paid", Duration::MAX, paid::<C>)
        .external_action("ship", async |(): (), _| anyhow::Ok(()))
        .pivot()
        .build()
        .unwrap();
    let _worker = saga.worker().start();
    let until = async |id: &str, status: SagaStatus| {
        let found = async || saga.instances().find(id).await.unwrap().unwrap();
        eventually(&format!("{id} is {status}"), SOON, async || found().await.status == status)
            .await;
    };
    for id in ["o-1", "o-2"] {
        let _ = saga.start(id, &()).await.unwrap();
        until(id, SagaStatus::Waiting).await;
    }

    let inbox = inbox(url, &client).await;
    let claim = inbox.begin(&TypedKey::untyped("m-1"), SOON).await.unwrap().unwrap();
    let TransactionClaim::Owned(mut tx) = claim else { panic!("{claim:?}") };
    C::execute(&mut tx, "INSERT INTO payments VALUES ('o-1')").await.unwrap();
    assert_eq!(saga.notify(&mut tx, "o-1", "paid").await.unwrap(), NotifyOutcome::InTime);
    assert_eq!(saga.cancel(&mut tx, "o-2", "it's 'off'").await.unwrap(), CancelOutcome::Accepted);
    assert_eq!(saga.notify(&mut tx, "o-2", "paid").await.unwrap(), NotifyOutcome::TooLate);
    assert_eq!(saga.cancel(&mut tx, "o-3", "").await.unwrap(), CancelOutcome::NotFound);
    inbox.commit(tx).await.unwrap();
    until("o-1", SagaStatus::Completed).await;
    until("o-2", SagaStatus::Compensated).await;
    let failures = sqlx::query_scalar::<_, String>("SELECT id FROM failures").fetch_all(&pool);
    assert_eq!(failures.await.unwrap(), ["o-2 cancelled"]);
}
