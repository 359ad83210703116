//! A deploy changes the type of a stored input or output.

use std::future::ready;

use acemq::{
    Client, ErrorKind, HandlerError, RetryPolicy, Saga,
    health::HealthStatus,
    saga::{
        DurableSaga, SagaResolution, SagaStatus,
        store::{SagaNext, SagaStore as _, SagaWrite},
    },
    testing::MemoryBroker,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::{sleep, timeout};

use super::*;

#[derive(Serialize, Deserialize)]
struct Old {
    cents: u32,
}

#[derive(Serialize, Deserialize)]
struct AddedField {
    cents: u32,
    currency: String,
}

#[derive(Serialize, Deserialize)]
struct ChangedType {
    cents: String,
}

const FARE: Old = Old { cents: 4111 };

/// Charges a `Fare`, and then books with an `Old` one. The step `fails` is in doubt at first, and
/// refused at its retry.
fn release<Fare>(
    store: &MemorySagaStore,
    calls: &Calls,
    fails: &'static str,
) -> DurableSaga<Fare, Old, MemorySagaStore>
where
    Fare: Serialize + DeserializeOwned + Send + 'static,
{
    let calls = calls.clone();
    let call = move |action: &str, step: StepContext| {
        calls.note(action, &step);
        match step.attempt() {
            _ if action != fails => Ok(()),
            1 => Err(HandlerError::from(acemq::in_doubt("504"))),
            _ => Err(HandlerError::from(acemq::fatal("refused"))),
        }
    };
    let [charge, refund, void, book, cancel] = [(); 5].map(|()| call.clone());
    let retry = || RetryPolicy::fixed(2, 5 * SECOND);
    Saga::durable("trip", store.clone())
        .external_step(
            "charge",
            move |fare: Fare, step| ready(charge("charge", step).map(|()| fare)),
            move |_, step| ready(void("void", step)),
        )
        .retry(retry())
        .external_compensation(move |_, step| ready(refund("refund", step)))
        .external_step("weigh", async |_: Fare, _| anyhow::Ok(FARE), async |_, _| anyhow::Ok(()))
        // It gets the output, which every release can read.
        .external_compensation(async |_: Old, _| anyhow::Ok(()))
        .external_step(
            "book",
            move |fare: Old, step| ready(book("book", step).map(|()| fare)),
            move |_, step| ready(cancel("cancel", step)),
        )
        .retry(retry())
        .build()
        .unwrap()
}

async fn client() -> Client {
    acemq::connect(MemoryBroker::new().url()).await.unwrap()
}

async fn assert_degraded(mq: &Client, text: &str) {
    let health = mq.health().await;
    assert_eq!(health.status, HealthStatus::Degraded, "{health}");
    let health = health.to_string();
    assert!(health.contains("1 instance stranded") && health.contains(text), "{health}");
    assert!(!health.contains("4111"), "{health}");
}

/// Deploys `New` while the step `fails` waits for its retry, and rolls back an hour later. Returns
/// all calls.
async fn deploy_and_roll_back<New>(fails: &'static str, field: &str) -> Vec<String>
where
    New: Serialize + DeserializeOwned + Send + 'static,
{
    let (mq, store, calls) = (client().await, MemorySagaStore::new(), Calls::default());
    let old = release::<Old>(&store, &calls, fails);
    timeout(SECOND, old.run("t-1", &FARE)).await.unwrap_err();

    let worker = release::<New>(&store, &calls, fails).worker().owned_by(&mq).start();
    for pause in [7, 3_600] {
        sleep(pause * SECOND).await;
        assert_degraded(&mq, field).await;
        let stranded = trip(&store, "t-1").await;
        assert!(stranded.stranded.unwrap().contains(field));
        assert!(!stranded.status.is_over());
    }

    worker.close().await.unwrap();
    let result = timeout(62 * SECOND, old.run("t-1", &FARE)).await.unwrap();
    assert!(!result.unwrap().needs_attention());
    assert_eq!(trip(&store, "t-1").await.stranded, None);
    calls.all()
}

// promise: SG-15
#[tokio::test(start_paused = true)]
async fn unreadable_input_is_stranded_until_a_release_reads_it() {
    let calls = ["charge #1", "charge #2", "void #1"];
    assert_eq!(deploy_and_roll_back::<AddedField>("charge", "`currency`").await, calls);
    assert_eq!(deploy_and_roll_back::<ChangedType>("charge", "`cents`").await, calls);
}

// promise: SG-15
#[tokio::test(start_paused = true)]
async fn unreadable_output_is_compensated_once_a_release_reads_it() {
    let calls = deploy_and_roll_back::<AddedField>("book", "`currency`").await;
    assert_eq!(calls, ["charge #1", "book #1", "book #2", "cancel #1", "refund #1"]);
}

#[tokio::test(start_paused = true)]
async fn other_replica_resumes_stranded_instance_within_seconds() {
    let (mq, store, calls) = (client().await, MemorySagaStore::new(), Calls::default());
    let old = release::<Old>(&store, &calls, "");
    let _ = old.start("t-1", &FARE).await.unwrap();
    let new = release::<AddedField>(&store, &calls, "");
    let _worker = new.worker().poll(60 * SECOND).owned_by(&mq).start();
    sleep(SECOND / 2).await;
    assert_degraded(&mq, "`currency`").await;

    let _old_worker = old.worker().start();
    sleep(2 * SECOND).await;
    assert_eq!(trip(&store, "t-1").await.status, SagaStatus::Completed);
    sleep(60 * SECOND).await;
    assert_eq!(mq.health().await.status, HealthStatus::Up);
}

#[tokio::test(start_paused = true)]
async fn run_reports_stranded_instance_until_it_is_abandoned() {
    let (mq, store, calls) = (client().await, MemorySagaStore::new(), Calls::default());
    let _ = release::<Old>(&store, &calls, "").start("t-1", &FARE).await.unwrap();
    let new = release::<ChangedType>(&store, &calls, "");
    let error = new.run("t-1", &ChangedType { cents: String::new() }).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Decode);
    let _worker = new.worker().owned_by(&mq).start();
    assert_degraded(&mq, "`cents`").await;

    assert_eq!(new.instances().abandon("t-1", "by hand").await.unwrap(), SagaResolution::Done);
    assert_eq!(trip(&store, "t-1").await.stranded, None);
    sleep(12 * SECOND).await;
    assert_eq!(mq.health().await.status, HealthStatus::Up);
}

// promise: SG-15
#[tokio::test(start_paused = true)]
async fn corrupt_state_degrades_health() {
    let (mq, store) = (client().await, MemorySagaStore::new());
    let saga = release::<Old>(&store, &Calls::default(), "");
    let _ = saga.start("t-1", &FARE).await.unwrap();
    let stored = store.find("trip/t-1").await.unwrap().unwrap();
    let corrupt = SagaWrite::new(stored.status, "{}", SagaNext::After(Duration::ZERO));
    assert!(store.change(&stored, &corrupt).await.unwrap());
    let _worker = saga.worker().owned_by(&mq).start();
    sleep(30 * SECOND).await;
    assert_degraded(&mq, "trip/t-1").await;
}
