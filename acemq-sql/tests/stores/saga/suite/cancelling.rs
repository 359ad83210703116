//! Cancelling an instance at each moment of its life.

use acemq::{
    ErrorKind,
    saga::{CancelOutcome, NotifyOutcome, SagaResolution},
};
use testkit::logs;

use super::{
    database,
    hotel::{Hotel, Step, TWO_DAYS, Tx, charge, confirmed, refund},
    *,
};

// promise: SG-19
#[database::test]
async fn cancel_while_waiting_compensates_and_keeps_reason() {
    let hotel = Hotel::open().await;
    let _worker = hotel.book().await;
    hotel.until_asleep().await;
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::Accepted);
    let instance = hotel.assert_undone().await;
    let failure = instance.failure().unwrap();
    assert_eq!((failure.step(), &*failure.reason()), ("confirmed", "cancelled: the guest asked"));
    assert!(instance.current_step().is_none() && !instance.is_abandoned);
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::AlreadyFailed(SagaStatus::Compensated));
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::TooLate);
    assert_eq!(hotel.cancel("b-2").await, CancelOutcome::NotFound);
}

// promise: SG-19
#[database::test]
async fn cancel_before_first_step_or_after_last_runs_nothing() {
    let hotel = Hotel::open().await;
    let _ = hotel.saga.start("b-2", &100).await.unwrap();
    assert_eq!(hotel.cancel("b-2").await, CancelOutcome::Accepted);
    until(&hotel.store, "b-2", SagaStatus::Compensated).await;
    let _worker = hotel.book().await;
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
    hotel.until(SagaStatus::Completed).await;
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::AlreadyCompleted);
    hotel.assert_whole().await;
    assert_eq!(hotel.effects("b-2").await, "");
}

// promise: SG-19
#[database::server_test]
async fn cancel_revokes_lease_of_last_transactional_step() {
    // The step commits either before or after another task of its process has claimed the instance.
    for is_claimed_first in [false, true] {
        let hotel = Hotel::open().await;
        let (log, _guard) = logs::of_this_thread();
        hotel.world.pause_at("ticket");
        let _ = hotel.saga.start("b-1", &100).await.unwrap();
        assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
        let worker = hotel.saga.worker().concurrency(1 + usize::from(is_claimed_first)).start();
        hotel.world.until_paused("ticket").await;
        assert_eq!(hotel.cancel("b-1").await, CancelOutcome::Accepted);
        if is_claimed_first {
            hotel.until(SagaStatus::Compensated).await;
        }
        hotel.world.resume();
        hotel.until(SagaStatus::Compensated).await;
        worker.close().await.unwrap();
        assert!(!hotel.assert_undone().await.failure().unwrap().is_in_doubt());
        assert_eq!((log.lines_with(&["WARN", "acemq"]), worker.counters().lost), (vec![], 0));
    }
}

// promise: SG-19
#[database::test]
async fn cancel_during_external_step_undoes_it_after_lease() {
    let hotel = Hotel::open().await;
    hotel.world.pause_at("charge");
    let _worker = hotel.book().await;
    hotel.world.until_paused("charge").await;
    let lease_end = hotel.until(SagaStatus::Running).await.due_at;
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::Accepted);
    let cancelled = hotel.until(SagaStatus::Compensating).await;
    assert!(cancelled.due_at >= lease_end && !cancelled.is_held, "{cancelled:?}");
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::AlreadyFailed(SagaStatus::Compensating));
    hotel.world.resume();
    hotel.saga.pass_time(LEASE).await.unwrap();
    hotel.assert_undone().await;
    assert_eq!(hotel.world.calls(), "hold charge refund release");
}

fn charging_first(hotel: &Hotel) -> Numbers {
    Saga::durable("order", hotel.store.clone())
        .with_state(hotel.world.clone())
        .external_step("charge", charge, refund)
        .wait_until("confirmed", TWO_DAYS, confirmed)
        .build()
        .unwrap()
}

// promise: SG-19
#[database::test]
async fn cancel_counts_claim_as_started_attempt() {
    let mut hotel = Hotel::open().await;
    hotel.saga = charging_first(&hotel);
    hotel.crash_at("charge").await;
    let crashed = hotel.until(SagaStatus::Running).await;
    assert_eq!((crashed.steps[0].attempts.begun, crashed.is_cancellable), (0, false));
    let operator = SagaInstances::of("order", &hotel.store);
    assert_eq!(operator.cancel("b-1", "").await.unwrap(), SagaResolution::GoesOn);

    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::Accepted);
    let _worker = hotel.saga.worker().start();
    hotel.until(SagaStatus::Compensated).await;
    assert_eq!(hotel.world.calls(), "charge refund");
}

// promises: SG-8, SG-19
#[database::test]
async fn failing_compensation_leaves_cancelled_instance_unresolved() {
    let hotel = Hotel::open().await;
    let _worker = hotel.book().await;
    hotel.until_asleep().await;
    hotel.world.fail_at("refund");
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::Accepted);
    let instance = hotel.until(SagaStatus::Unresolved).await;
    assert_eq!(Vec::from_iter(instance.unresolved().map(|step| &*step.name)), ["charge"]);
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::AlreadyFailed(SagaStatus::Unresolved));
    let retried = hotel.saga.instances().retry_compensation("b-1", "charge").await.unwrap();
    assert_eq!(retried, SagaResolution::Done);
    hotel.assert_undone().await;
}

// promise: SG-19
#[database::test]
async fn cancel_of_call_longer_than_lease_waits_for_its_timeout() {
    let mut hotel = Hotel::open().await;
    let charging = hotel.builder().external_step("charge", charge, refund);
    hotel.saga = charging.timeout(5 * LEASE).build().unwrap();
    hotel.world.pause_at("charge");
    let _worker = hotel.book().await;
    hotel.world.until_paused("charge").await;
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::Accepted);
    let cancelled = hotel.until(SagaStatus::Compensating).await;
    assert!(cancelled.due_at.unwrap() >= cancelled.created_at + 5 * LEASE, "{cancelled:?}");
    hotel.saga.pass_time(4 * LEASE).await.unwrap();
    assert_eq!(hotel.saga.instances().abandon("b-1", "").await.unwrap(), SagaResolution::GoesOn);
    hotel.world.resume();
    hotel.saga.pass_time(2 * LEASE).await.unwrap();
    hotel.until(SagaStatus::Compensated).await;
    assert_eq!(hotel.world.calls(), "charge refund");
}

// promise: SG-19
#[database::test]
async fn old_replica_cancels_call_of_step_that_it_knows_as_transactional() {
    let mut hotel = Hotel::open().await;
    let in_transaction = async |cents: u32, _: Step, _: &mut Tx| anyhow::Ok(cents);
    hotel.saga = hotel.builder().transactional_step("charge", in_transaction).build().unwrap();
    let newer = hotel.builder().external_step("charge", charge, refund).build().unwrap();
    let _ = hotel.saga.start("b-1", &100).await.unwrap();
    hotel.world.pause_at("charge");
    let calling = newer.worker().start();
    hotel.world.until_paused("charge").await;
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::Accepted);
    hotel.world.resume();
    calling.close().await.unwrap();

    // Only the newer release has the undo.
    hotel.pass_time_until_due(&["b-1"]).await;
    let error = hotel.saga.run("b-1", &100).await.unwrap_err();
    assert!(error.to_string().contains("has no undo"), "{error}");
    assert!(hotel.until(SagaStatus::Compensating).await.stranded.is_some());
    hotel.pass_time_until_due(&["b-1"]).await;
    assert_eq!(newer.run("b-1", &100).await.unwrap().compensated(), ["charge"]);
    assert!(!hotel.world.is_charged("b-1"));
}

#[database::test]
async fn release_with_other_steps_cancels_running_step_if_row_has_its_kind() {
    let mut hotel = Hotel::open().await;
    hotel.world.pause_at("charge");
    let _old_worker = hotel.book().await;
    hotel.world.until_paused("charge").await;
    hotel.saga = charging_first(&hotel);
    let rename = async |from: &str, to: &str| {
        let update = format!("UPDATE acemq_saga SET state = REPLACE(state, '{from}', '{to}')");
        hotel.database.execute(&update).await;
    };
    // As 0.1.3 stores it.
    rename("effect", "unknown").await;
    let refused = hotel.try_cancel("b-1").await.unwrap_err();
    assert_eq!((refused.kind(), refused.is_transient()), (ErrorKind::Conflict, true));
    rename("unknown", "effect").await;
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::Accepted);
    hotel.world.resume();
    hotel.saga.pass_time(LEASE).await.unwrap();
    hotel.assert_undone().await;
}

// promise: SG-19
#[database::test]
async fn operator_cancels_step_in_retry_delay_and_keeps_its_doubt() {
    let mut hotel = Hotel::open().await;
    hotel.saga = Saga::durable("order", hotel.store.clone())
        .with_state(hotel.world.clone())
        .external_step(
            "quote",
            async |cents: u32, _| anyhow::Ok(cents + 1),
            async |_, _| anyhow::Ok(()),
        )
        .external_compensation(async |quoted: u32, step: Step| {
            anyhow::ensure!(quoted == 101, acemq::fatal("not the step's output"));
            step.state().pass("forget").await
        })
        .external_step("charge", charge, refund)
        .retry(acemq::RetryPolicy::fixed(2, LEASE))
        .build()
        .unwrap();
    hotel.world.fail_at("charge");
    let _worker = hotel.book().await;
    assert!(hotel.until_asleep().await.is_cancellable);
    let instances = hotel.saga.instances();
    assert_eq!(instances.cancel("b-1", "fraud").await.unwrap(), SagaResolution::Done);
    let instance = hotel.until(SagaStatus::Compensated).await;
    assert_eq!(instance.failure().unwrap().reason(), "cancelled: fraud");
    assert_eq!(hotel.world.calls(), "charge refund forget");
    assert_eq!(instances.cancel("b-1", "").await.unwrap(), SagaResolution::NotUnresolved);
}
