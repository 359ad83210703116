use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use acemq::{
    RetryPolicy,
    consume::Transactional as _,
    outbox::OutboxStore as _,
    saga::{SagaStepStatus, store::TransactionalSagaStore as _},
};
use acemq_sql::HandlerTransaction;

use super::*;

type Transaction = HandlerTransaction<Db>;
type Stepped = Result<u32, HandlerError>;

async fn take_effect(transaction: &mut Transaction, what: &str) -> sqlx::Result<()> {
    let sql = format!("INSERT INTO effects (id) VALUES ('{what}')");
    sqlx::query(sqlx::AssertSqlSafe(sql)).execute(&mut **transaction).await.map(drop)
}

async fn pay(given: u32, step: StepContext, transaction: &mut Transaction) -> Stepped {
    take_effect(transaction, &step.key()).await?;
    Ok(given + 1)
}

async fn refund(
    _: u32,
    step: StepContext,
    transaction: &mut Transaction,
) -> Result<(), HandlerError> {
    take_effect(transaction, &format!("undo {}", step.key())).await?;
    Ok(())
}

async fn shop() -> (Database, Sagas) {
    let database = Database::create().await;
    database.execute("CREATE TABLE effects (id VARCHAR(64) NOT NULL)").await;
    let store = database.sagas().await;
    (database, store)
}

// promise: SG-16
#[database::test]
async fn step_writes_messages_and_state_commit_together() {
    let (database, store) = shop().await;
    let outbox = database.outbox().await;
    let adding = outbox.clone();
    let ship =
        async move |given: u32, step: StepContext, transaction: &mut Transaction| -> Stepped {
            take_effect(transaction, &step.key()).await?;
            adding.add(transaction, &crate::support::record("shipped")).await?;
            Ok(given + 1)
        };
    let saga = Saga::durable("order", store)
        .transactional_step("pay", pay)
        .transactional_compensation(refund)
        .transactional_step("ship", ship)
        .external_step("refuse", async |_: u32, _| Err::<u32, _>(acemq::fatal("no")), nothing)
        .build()
        .unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    assert_eq!(result.completed(), ["pay", "ship"]);
    assert_eq!(result.compensated(), ["pay"]);
    assert_eq!(database.count("effects").await, 3);
    assert_eq!(database.count("effects WHERE id = 'undo order/o-1/pay'").await, 1);
    assert_eq!(outbox.pending_count().await.unwrap(), 1);
}

// promise: SG-16
#[database::test]
async fn borrowed_transaction_commits_once_and_errors_are_retried_unless_fatal() {
    async fn pay(given: u32, step: StepContext, tx: &mut Transaction) -> anyhow::Result<u32> {
        take_effect(tx, &step.key()).await?;
        anyhow::ensure!(step.attempt() > 1, "not now");
        Ok(given + 1)
    }
    let (database, store) = shop().await;
    let what = "refund".to_owned();
    let saga = Saga::durable("order", store)
        .transactional_step("pay", pay)
        .transactional_compensation(
            async move |paid: u32, step: StepContext, tx: &mut Transaction| {
                take_effect(tx, &format!("{what} {paid}")).await?;
                anyhow::ensure!(step.attempt() > 1, "not now");
                Ok(())
            },
        )
        .transactional_step("ship", async |_: u32, _: StepContext, tx: &mut Transaction| {
            take_effect(tx, "shipped").await?;
            Err::<(), _>(anyhow::Error::from(acemq::fatal("no courier")))
        })
        .build()
        .unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    assert_eq!((result.failure().unwrap().attempts(), result.needs_attention()), (1, false));
    assert_eq!(database.count("effects").await, 2);
    assert_eq!(database.count("effects WHERE id IN ('order/o-1/pay', 'refund 2')").await, 2);
}

// promise: SG-16
#[database::test]
async fn failed_transactional_step_rolls_back_without_doubt() {
    let (database, store) = shop().await;
    let tries = Arc::new(AtomicU32::new(0));
    let trying = Arc::clone(&tries);
    let step =
        async move |given: u32, step: StepContext, transaction: &mut Transaction| -> Stepped {
            let attempt = trying.fetch_add(1, Ordering::Relaxed);
            take_effect(transaction, &format!("{attempt}")).await?;
            match attempt {
                0 => Err(HandlerError::from("not now")),
                1 => std::future::pending().await,
                2 => panic!("what is that"),
                _ => {
                    assert_eq!(step.attempt(), attempt + 1);
                    Ok(given)
                }
            }
        };
    let saga = Saga::durable("order", store)
        .transactional_step("pay", step)
        .timeout(Duration::from_secs(2))
        .retry(RetryPolicy::fixed(4, Duration::from_millis(10)))
        .build()
        .unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    assert!(result.is_complete(), "{result}");
    assert_eq!(database.text("id", "FROM effects").await.as_deref(), Some("3"));
    assert_eq!(database.count("effects").await, 1);
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert!(!instance.step("pay").unwrap().is_in_doubt);
}

// promises: SG-11, SG-16
#[database::server_test(flavor = "multi_thread", worker_threads = 2)]
async fn step_with_lost_lease_commits_nothing() {
    let (database, store) = shop().await;
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let waiting = Arc::new(AtomicU32::new(0));
    let build = |store: Sagas| {
        let (gate, waiting) = (Arc::clone(&gate), Arc::clone(&waiting));
        let step =
            async move |given: u32, step: StepContext, transaction: &mut Transaction| -> Stepped {
                take_effect(transaction, &format!("#{}", step.attempt())).await?;
                if step.attempt() == 1 {
                    waiting.store(1, Ordering::Relaxed);
                    drop(gate.acquire().await);
                }
                Ok(given)
            };
        Saga::durable("order", store).transactional_step("pay", step).build().unwrap()
    };
    let slow = build(store.clone());
    let running = tokio::spawn(async move { slow.run("o-1", &1).await });
    eventually("the step has begun", SOON, async || waiting.load(Ordering::Relaxed) == 1).await;
    make_due(&database).await;
    let other = build(Sagas::new(database.another_pool().await));
    let _worker = other.worker().start();
    let instance = until(&store, "o-1", SagaStatus::Completed).await;
    gate.add_permits(1);
    // It detects the lost lease, and returns the other worker's result.
    assert!(running.await.unwrap().unwrap().is_complete());
    assert_eq!(instance.step("pay").unwrap().status, SagaStepStatus::Done);
    assert_eq!(database.count("effects").await, 1);
    assert_eq!(database.text("id", "FROM effects").await.as_deref(), Some("#2"));
}

#[database::test]
async fn step_ending_its_transaction_fails_in_doubt() {
    let (database, store) = shop().await;
    let ends = async |given: u32, _: StepContext, transaction: &mut Transaction| -> Stepped {
        sqlx::raw_sql("COMMIT").execute(&mut **transaction).await?;
        Ok(given)
    };
    let saga_store = store.clone();
    let saga = Saga::durable("order", store).transactional_step("pay", ends).build().unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    let failure = result.failure().unwrap();
    assert!(failure.reason().contains("has ended the transaction"), "{}", failure.reason());
    assert!(failure.is_fatal());
    assert!(failure.is_in_doubt(), "what it had done may be committed");
    until(&saga_store, "o-1", SagaStatus::Unresolved).await;
    assert!(database.pool.acquire().await.is_ok());
}

// promise: SG-16
#[database::server_test]
async fn renew_waits_for_write_in_progress() {
    let (_database, store) = shop().await;
    let held = insert(&store, "1", LEASE).await;
    let mut transaction = store.begin(SOON).await.unwrap();
    let sql = "UPDATE acemq_saga SET state = 'committed soon' WHERE instance = 's/1'";
    sqlx::query(sql).execute(&mut *transaction).await.unwrap();
    let renewing = store.clone();
    let mut renewed = tokio::spawn(async move { renewing.renew(&held.claim, LEASE).await });
    let waiting = tokio::time::timeout(Duration::from_millis(300), &mut renewed).await;
    assert!(waiting.is_err(), "it did not wait");
    // Readers are not blocked.
    assert_eq!(store.find("s/1").await.unwrap().unwrap().state, "{}");
    store.roll_back(transaction).await;
    assert!(renewed.await.unwrap().unwrap());
}

// promise: ID-27
#[database::test]
async fn contended_step_is_deferred_without_using_attempt() {
    let (database, store) = shop().await;
    // A real error of this database: a lock timeout.
    let (update, impatient) = ("UPDATE effects SET id = 'hot'", database.impatient_pool().await);
    database.execute("INSERT INTO effects (id) VALUES ('hot')").await;
    let mut other = database.pool.begin().await.unwrap();
    sqlx::raw_sql(update).execute(&mut *other).await.unwrap();
    let error = Arc::new(sqlx::raw_sql(update).execute(&impatient).await.unwrap_err());
    other.rollback().await.unwrap();

    #[derive(Debug)]
    struct Contended(Arc<sqlx::Error>);
    impl std::fmt::Display for Contended {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("the row is locked")
        }
    }
    impl std::error::Error for Contended {
        fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
            Some(&*self.0)
        }
    }

    let runs = Arc::new(AtomicU32::new(0));
    let step =
        async move |given: u32, step: StepContext, transaction: &mut Transaction| -> Stepped {
            let error = (runs.fetch_add(1, Ordering::SeqCst) < 7).then(|| Arc::clone(&error));
            match error {
                Some(error) => Err(Contended(error).into()),
                None => pay(given, step, transaction).await,
            }
        };
    let saga = Saga::durable("order", store.clone())
        .transactional_step("pay", step)
        .retry(RetryPolicy::none());
    assert!(saga.build().unwrap().run("o-1", &1).await.unwrap().is_complete());
    let attempts = until(&store, "o-1", SagaStatus::Completed).await.steps.remove(0).attempts;
    assert_eq!((attempts.begun, attempts.failed, attempts.crashed), (1, 0, 0));
}
