//! Renewals and fenced writes of one leased instance.

use std::future::pending;

use tokio::time::{Instant, sleep, timeout};

use super::{store::Down, *};
use crate::saga::durable::engine::{
    lease::{Fencing, LeasedInstance, SaveError},
    retry_budget::RetryBudget,
};

const KEY: &str = "order/o-1";

fn fixture() -> (Spy, Numbers<Spy>) {
    let store = Spy::new();
    (store.clone(), three_steps(store, &Trace::default()))
}

async fn leased(saga: &Numbers<Spy>) -> LeasedInstance<'_, Spy> {
    let _ = saga.start("o-1", &1).await.unwrap();
    let acquired = saga.engine.claims.receive(claim(saga).await, Instant::now()).unwrap();
    LeasedInstance::open(&saga.engine, acquired).await.unwrap()
}

/// Claims the instance without this process's knowledge.
async fn claim(saga: &Numbers<Spy>) -> ClaimedSaga {
    saga.engine
        .store
        .inner
        .claim(KEY, &saga.engine.newest.fingerprint, LEASE)
        .await
        .unwrap()
        .unwrap()
}

fn last_write() -> SagaWrite {
    SagaWrite::new(SagaStatus::Completed, "done".to_owned(), SagaNext::Never)
}

#[tokio::test(start_paused = true)]
async fn refresh_renews_only_when_due_and_detects_takeover() {
    let (store, saga) = fixture();
    let instance = leased(&saga).await;
    for (pause, renewals) in [(LEASE / 3 - SECOND, 0), (SECOND, 1)] {
        sleep(pause).await;
        assert!(instance.refresh(RetryBudget::Unbounded).await.unwrap());
        assert_eq!(store.count_calls("renew"), renewals);
    }
    sleep(LEASE).await;
    claim(&saga).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    assert!(!instance.refresh(RetryBudget::Unbounded).await.unwrap());
    assert_eq!(log.lines_with(&["WARN", KEY, "taken over"]).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn slow_store_gets_three_renewals_per_lease() {
    let (store, saga) = fixture();
    let instance = leased(&saga).await;
    store.is(Down::Slow(SECOND));
    for (work, renewals) in [(SECOND, 0), (LEASE / 2, 1), (LEASE, 4)] {
        assert!(instance.while_renewing(Fencing::Unfenced, sleep(work)).await.is_some());
        assert_eq!(store.count_calls("renew"), renewals);
        assert!(instance.claim.leased_at().elapsed() < LEASE / 3);
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_is_renewed_only_if_lease_does_not_cover_its_timeout() {
    let oldest = LEASE / 3 - SECOND;
    for (age, limit, work, renewals) in [
        (oldest, LEASE / 2, LEASE / 2, 0),
        (Duration::ZERO, LEASE, LEASE / 2, 1),
        // A commit that hangs keeps its lease.
        (Duration::ZERO, LEASE / 2, LEASE - SECOND, 1),
    ] {
        let (store, saga) = fixture();
        let instance = leased(&saga).await;
        sleep(age).await;
        assert!(instance.while_in_transaction(limit, sleep(work)).await.is_some());
        assert_eq!(store.count_calls("renew"), renewals);
    }
}

#[tokio::test(start_paused = true)]
async fn fenced_work_outlasts_lease_until_takeover() {
    let (store, saga) = fixture();
    let instance = leased(&saga).await;
    store.is(Down::Yes);
    assert!(instance.while_renewing(Fencing::Fenced, sleep(2 * LEASE)).await.is_some());
    claim(&saga).await;
    store.is(Down::No);
    let work = instance.while_renewing(Fencing::Fenced, pending::<()>());
    assert_eq!(timeout(LEASE, work).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn equal_write_by_another_process_is_not_taken_as_own() {
    let (store, saga) = fixture();
    let instance = leased(&saga).await;
    sleep(LEASE).await;
    assert!(store.write(&claim(&saga).await.claim, &last_write()).await.unwrap());
    assert!(matches!(instance.save(&last_write(), RetryBudget::Unbounded).await, Ok(false)));
}

#[tokio::test(start_paused = true)]
async fn final_write_applied_as_outage_starts_counts_as_saved() {
    let (store, saga) = fixture();
    let instance = leased(&saga).await;
    let recovery = Instant::now() + SECOND;
    store.is(Down::Deaf);
    store.refuses(move |call, _, _| {
        (call == "renew" && Instant::now() < recovery).then_some(ErrorKind::Store)
    });
    assert!(matches!(instance.save(&last_write(), RetryBudget::Unbounded).await, Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn write_that_alone_fails_is_rejected_after_twenty_tries() {
    let (store, saga) = fixture();
    let instance = leased(&saga).await;
    store.refuses(|call, _, _| (call == "write").then_some(ErrorKind::Store));
    let (log, _guard) = testkit::logs::of_this_thread();
    let saved = timeout(10 * LEASE, instance.save(&last_write(), RetryBudget::Unbounded)).await;
    assert!(matches!(saved, Ok(Err(SaveError::Rejected(_)))));
    assert_eq!(store.count_calls("find"), 20, "each try is verified");
    assert_eq!(log.lines_with(&["WARN", "cannot save the saga"]).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn budget_retries_only_transient_errors_until_spent() {
    for (kind, seconds) in [(ErrorKind::Config, 0..1), (ErrorKind::Store, 10..16)] {
        let began = Instant::now();
        let fail = || std::future::ready(Err::<(), _>(Error::new(kind, "refused")));
        let waits = engine::store_waits::StoreWaits::default();
        let result =
            timeout(LEASE, RetryBudget::For(10 * SECOND).retry(&waits, "call", fail)).await;
        assert_eq!(result.unwrap().unwrap_err().kind(), kind);
        assert!(seconds.contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    }
}
