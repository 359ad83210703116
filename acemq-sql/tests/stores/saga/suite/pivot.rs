//! The point of no return, and halts.

use std::collections::HashMap;

use acemq::{
    ErrorKind,
    saga::{CancelOutcome, FailureCause, NotifyOutcome, SagaFilter, SagaResolution},
};
use testkit::logs;

use super::{
    database,
    hotel::{Hotel, Step, Tx, charge, confirmed, points, refund, ship, ticket},
    *,
};

const HOUR: Duration = Duration::from_hours(1);

async fn ids(hotel: &Hotel, filter: SagaFilter) -> Vec<String> {
    let found = hotel.saga.instances().list(&filter.limit(1)).await.unwrap();
    found.into_iter().map(|instance| instance.id).collect()
}

#[database::test]
async fn misplaced_pivot_or_undo_is_config_error() {
    let hotel = Hotel::open().await;
    let shipping = || hotel.builder().external_action("ship", ship);
    for (built, hint) in [
        (shipping().build(), "call `pivot`"),
        (shipping().external_action("points", points).pivot().build(), "\"ship\" has no undo"),
        (shipping().pivot().external_action("points", points).pivot().build(), "second pivot"),
        (shipping().pivot().external_step("charge", charge, refund).build(), "would never run"),
        (hotel.builder().wait_until("w", HOUR, confirmed).pivot().build(), "cannot be the pivot"),
    ] {
        let error = built.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(error.to_string().contains(hint), "{error}");
    }
}

// promises: SG-22, SG-23
#[database::test]
async fn outage_past_pivot_outlasts_retries_and_deadline_and_refuses_cancel() {
    let hotel = Hotel::with_pivot().await;
    hotel.world.set_down("points", true);
    let _worker = hotel.ship().await;
    let failures = async || {
        let instance = hotel.until_asleep().await;
        instance.step("points").unwrap().attempts.failed
    };
    hotel.until_asleep().await;
    expire_deadlines(&hotel.database).await;
    while failures().await < 12 {
        hotel.saga.pass_time(LEASE).await.unwrap();
    }
    let instance = hotel.until_asleep().await;
    assert!(instance.is_past_pivot() && !instance.is_cancellable && !instance.is_halted);
    assert_eq!(instance.deadline_at, None);
    let (step, attempts) = instance.retrying().unwrap();
    assert_eq!(
        (&*step.name, attempts.failure.as_deref()),
        ("points", Some("points is unavailable"))
    );
    assert_eq!(ids(&hotel, SagaFilter::new().retrying()).await, ["b-1"]);
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::AlreadyCompleted);
    let by_operator = hotel.saga.instances().cancel("b-1", "").await.unwrap();
    assert_eq!(by_operator, SagaResolution::NotUnresolved);

    hotel.world.set_down("points", false);
    hotel.saga.pass_time(HOUR).await.unwrap();
    assert!(hotel.assert_shipped().await.retrying().is_none());
}

// promise: SG-22
#[database::test]
async fn cancel_is_undecided_while_pivot_is_called_or_in_doubt() {
    let hotel = Hotel::with_pivot().await;
    hotel.world.pause_at("ship");
    hotel.world.set_down("ship", true);
    let _worker = hotel.ship().await;
    hotel.world.until_paused("ship").await;
    let during_call = hotel.try_cancel("b-1").await.unwrap_err();
    hotel.world.resume();
    hotel.until_asleep().await;
    // The deadline ceases too.
    expire_deadlines(&hotel.database).await;
    hotel.saga.pass_time(LEASE).await.unwrap();
    assert!(!hotel.until_asleep().await.is_cancellable);
    let in_doubt = hotel.try_cancel("b-1").await.unwrap_err();
    for error in [during_call, in_doubt] {
        assert_eq!((error.kind(), error.is_transient()), (ErrorKind::InDoubt, true));
    }
    assert_eq!(hotel.saga.instances().cancel("b-1", "").await.unwrap(), SagaResolution::GoesOn);
    hotel.world.set_down("ship", false);
    hotel.saga.pass_time(HOUR).await.unwrap();
    hotel.assert_shipped().await;
}

// promise: SG-22
#[database::server_test]
async fn running_transactional_pivot_is_cancelled() {
    let mut hotel = Hotel::open().await;
    let charged = hotel.builder().external_step("charge", charge, refund);
    hotel.saga = charged.transactional_step("ticket", ticket).pivot().build().unwrap();
    hotel.world.pause_at("ticket");
    let worker = hotel.book().await;
    hotel.world.until_paused("ticket").await;
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::Accepted);
    hotel.world.resume();
    hotel.until(SagaStatus::Compensated).await;
    worker.close().await.unwrap();
    assert_eq!(hotel.effects("b-1").await, "");
    assert!(!hotel.world.is_charged("b-1"));
}

// promises: SG-22, SG-23
#[database::test]
async fn refusal_after_doubt_halts_until_operator_decides() {
    for has_happened in [true, false] {
        let hotel = Hotel::with_pivot().await;
        hotel.world.fail_at("ship");
        hotel.world.refuse_at("ship");
        let _worker = hotel.ship().await;
        let halted = hotel.until_halted().await;
        assert!(halted.current_step().is_some_and(|step| step.is_pivot && step.is_in_doubt));
        assert_eq!(hotel.try_cancel("b-1").await.unwrap_err().kind(), ErrorKind::InDoubt);
        let operator = hotel.saga.instances();
        if has_happened {
            assert_eq!(operator.resume("b-1").await.unwrap(), SagaResolution::Done);
            hotel.assert_shipped().await;
        } else {
            let ruled_out = operator.rule_out_pivot("b-1", "no parcel").await.unwrap();
            assert_eq!(ruled_out, SagaResolution::Done);
            assert_eq!(hotel.assert_undone().await.cause, Some(FailureCause::Cancelled));
            assert_eq!(hotel.world.failures().len(), 1);
        }
        assert_eq!(operator.resume("b-1").await.unwrap(), SagaResolution::NotUnresolved);
    }
}

// promises: SG-22, SG-23
#[database::test]
async fn refusal_past_pivot_halts_and_is_reported() {
    let hotel = Hotel::with_pivot().await;
    let (log, _guard) = logs::of_this_thread();
    // Older healthy rows with the same status must not hide it.
    hotel.store.insert(&NewSaga::new("order/b-0", "order", "x", "{}"), HOUR).await.unwrap();
    hotel.world.refuse_at("points");
    let worker = hotel.ship().await;
    let halted = hotel.until_halted().await;
    assert_eq!((halted.status, halted.due_at), (SagaStatus::Running, None));
    assert_eq!(halted.cause, Some(FailureCause::Refused));
    assert!(halted.failure().is_none());
    assert_eq!(ids(&hotel, SagaFilter::new().halted()).await, ["b-1"]);
    assert_eq!(ids(&hotel, SagaFilter::new().retrying().stranded()).await, [""; 0]);
    let error = hotel.saga.run("b-1", &100).await.unwrap_err();
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Halted, false));
    let operator = hotel.saga.instances();
    assert_eq!(operator.rule_out_pivot("b-1", "").await.unwrap(), SagaResolution::NotUnresolved);

    assert_eq!(operator.resume("b-1").await.unwrap(), SagaResolution::Done);
    assert_eq!(hotel.assert_shipped().await.cause, None);
    worker.close().await.unwrap();
    assert_eq!(log.lines_with(&["ERROR", "saga halted", "order/b-1", "points"]).len(), 1);
    assert_eq!(worker.counters().compensated, 0);
}

// promise: SG-22
#[database::test]
async fn instance_abandoned_past_pivot_reports_nothing_compensated() {
    let hotel = Hotel::with_pivot().await;
    hotel.world.refuse_at("points");
    let _worker = hotel.ship().await;
    hotel.until_halted().await;
    assert_eq!(hotel.saga.instances().abandon("b-1", "").await.unwrap(), SagaResolution::Done);
    let result = hotel.saga.run("b-1", &100).await.unwrap();
    assert_eq!(result.completed(), ["hold", "charge", "confirmed", "ship"]);
    assert_eq!(result.compensated(), [""; 0]);
}

// promise: SG-22
#[database::test]
async fn crashes_at_pivot_halt_despite_deadline() {
    let mut hotel = Hotel::open().await;
    let charged = hotel.builder().deadline(HOUR).max_crashes(0).external_step("c", charge, refund);
    hotel.saga = charged.external_action("ship", ship).pivot().build().unwrap();
    hotel.crash_at("ship").await;
    expire_deadlines(&hotel.database).await;
    let _worker = hotel.saga.worker().start();
    assert_eq!(hotel.until_halted().await.cause, Some(FailureCause::Failed));
    assert_eq!(hotel.saga.instances().resume("b-1").await.unwrap(), SagaResolution::Done);
    hotel.assert_shipped().await;
}

// promise: SG-22
#[database::test]
async fn unstorable_output_of_pivot_halts() {
    let hotel = Hotel::open().await;
    let unstorable = async |_: u32, _: Step| anyhow::Ok(HashMap::from([((1, 2), 3)]));
    let charged = hotel.builder().external_step("charge", charge, refund);
    let saga = charged.external_action("ship", unstorable).pivot().build().unwrap();
    assert_eq!(saga.run("b-1", &100).await.unwrap_err().kind(), ErrorKind::Halted);
    assert_eq!(hotel.until_halted().await.cause, Some(FailureCause::Failed));
    assert!(hotel.world.is_charged("b-1"));
}

// promises: SG-18, SG-23
#[database::test]
async fn wait_past_pivot_halts_at_timeout_and_takes_its_event() {
    let mut hotel = Hotel::open().await;
    let shipped = hotel.builder().external_action("ship", ship).pivot();
    hotel.saga = shipped
        .wait_until("rated", HOUR, confirmed)
        .on_timeout(async |cents: u32, _: Step, _: &mut Tx| anyhow::Ok(cents))
        .wait_until("confirmed", HOUR, confirmed)
        .build()
        .unwrap();
    let _worker = hotel.book().await;
    for step in ["rated", "confirmed"] {
        assert_eq!(hotel.until_asleep().await.current_step().unwrap().name, step);
        hotel.saga.pass_time(HOUR).await.unwrap();
    }
    assert_eq!(hotel.until_halted().await.cause, Some(FailureCause::TimedOut));
    hotel.nudge().await;
    hotel.until_halted().await;
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
    hotel.until(SagaStatus::Completed).await;
}

// promise: SG-22
#[database::test]
async fn only_journal_with_pivot_lacks_released_field() {
    let hotel = Hotel::open().await;
    let plain = hotel.builder().transactional_step("ticket", ticket).build().unwrap();
    let marked = hotel.builder().transactional_step("ticket", ticket).pivot().build().unwrap();
    let mut fingerprints = Vec::new();
    for (id, saga, has_steps) in [("b-1", plain, true), ("b-2", marked, false)] {
        let _ = saga.start(id, &1).await.unwrap();
        let stored = hotel.store.find(&format!("order/{id}")).await.unwrap().unwrap();
        assert_eq!(stored.state.contains(r#""steps":"#), has_steps, "{}", stored.state);
        fingerprints.push(stored.steps);
    }
    assert_ne!(fingerprints[0], fingerprints[1]);
}
