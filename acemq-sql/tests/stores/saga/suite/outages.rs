//! Outages of other systems, with default settings.

use acemq::saga::{FailureCause, SagaFailure, SagaFilter, SagaResolution};

use super::{
    database,
    hotel::{Hotel, Step, TWO_DAYS, Tx, charge, refund, ship},
    *,
};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

async fn after(hotel: &Hotel, span: Duration) -> SagaInstance {
    hotel.saga.pass_time(span).await.unwrap();
    hotel.saga.instances().find("b-1").await.unwrap().unwrap()
}

#[database::test]
async fn hour_without_bank_rejects_order() {
    let hotel = Hotel::with_pivot().await;
    hotel.world.set_down("charge", true);
    let _worker = hotel.ship().await;
    let instance = after(&hotel, HOUR).await;
    assert_eq!(
        (instance.status, instance.cause),
        (SagaStatus::Compensated, Some(FailureCause::Failed))
    );
    assert_eq!(hotel.world.calls(), format!("hold {}failed refund release", "charge ".repeat(10)));
}

// promise: SG-22
#[database::test]
async fn hour_without_loyalty_only_delays_order() {
    let hotel = Hotel::with_pivot().await;
    hotel.world.set_down("points", true);
    let _worker = hotel.ship().await;
    let instance = after(&hotel, HOUR).await;
    assert!((55..85).contains(&instance.retrying().unwrap().1.failed), "{instance:?}");
    hotel.world.set_down("points", false);
    assert_eq!(after(&hotel, 2 * MINUTE).await.status, SagaStatus::Completed);
    hotel.assert_shipped().await;
}

#[database::test]
async fn pass_time_covers_wait_that_begins_after_retry() {
    let hotel = Hotel::with_pivot().await;
    hotel.world.fail_at("charge");
    let _workers = [hotel.book().await, hotel.saga.worker().start(), hotel.saga.worker().start()];
    assert_eq!(after(&hotel, TWO_DAYS - HOUR).await.status, SagaStatus::Waiting);
    let instance = after(&hotel, HOUR + MINUTE).await;
    assert_eq!(
        (instance.status, instance.cause),
        (SagaStatus::Compensated, Some(FailureCause::TimedOut))
    );
}

/// The first step, the hook and the undo each ask to wait an hour once. The pivot is refused.
async fn rate_limited_hotel() -> Hotel {
    async fn limited(name: &'static str, step: Step) -> anyhow::Result<()> {
        Ok(step.state().pass(name).await.map_err(|error| acemq::retry_after(HOUR, error))?)
    }
    let mut hotel = Hotel::open().await;
    hotel.saga = hotel
        .builder()
        .on_failure(async |_: SagaFailure<u32>, step: Step, _: &mut Tx| limited("hook", step).await)
        .external_step(
            "charge",
            async |cents: u32, step| limited("step", step).await.map(|()| cents),
            |_, step| limited("undo", step),
        )
        .external_action("ship", ship)
        .pivot()
        .build()
        .unwrap();
    for point in ["step", "hook", "undo"] {
        hotel.world.fail_at(point);
    }
    hotel.world.refuse_at("ship");
    hotel
}

// promise: SG-26
#[database::test]
async fn step_hook_and_undo_wait_for_retry_after() {
    let hotel = rate_limited_hotel().await;
    let _worker = hotel.book().await;
    after(&hotel, HOUR / 2).await;
    for calls in ["step", "step step ship hook", "step step ship hook hook undo"] {
        assert_eq!(hotel.world.calls(), calls);
        after(&hotel, HOUR).await;
    }
    hotel.until(SagaStatus::Compensated).await;
}

// promise: SG-23
#[database::test]
async fn long_retry_after_is_listed_and_resume_ends_it() {
    let hotel = rate_limited_hotel().await;
    let _worker = hotel.book().await;
    let operator = hotel.saga.instances();
    for step in ["charge", "on_failure", "charge"] {
        let instance = after(&hotel, MINUTE).await;
        assert_eq!(instance.retrying().map(|(step, _)| &*step.name), Some(step));
        assert_eq!(operator.list(&SagaFilter::new().retrying()).await.unwrap(), [instance]);
        assert_eq!(operator.resume("b-1").await.unwrap(), SagaResolution::Done);
    }
    hotel.until(SagaStatus::Compensated).await;
    assert_eq!(hotel.world.calls(), "step step ship hook hook undo undo");
}

// promise: SG-25
#[database::test]
async fn run_dropped_during_step_calls_it_once() {
    for point in ["hold", "charge", "ship"] {
        let hotel = Hotel::with_pivot().await;
        hotel.database.execute("INSERT INTO confirmations (id) VALUES ('b-1')").await;
        hotel.world.pause_at(point);
        tokio::select! {
            result = hotel.saga.run("b-1", &100) => panic!("{result:?}"),
            () = hotel.world.until_paused(point) => {}
        }
        hotel.world.resume();
        let _worker = hotel.saga.worker().start();
        assert!(hotel.assert_shipped().await.steps.iter().all(|step| step.attempts.crashed == 0));
        assert_eq!(hotel.world.calls(), "hold charge check ship points");
    }
}

// promise: SG-22
#[database::test]
async fn ruled_out_after_outage_compensates_only_at_pivot() {
    async fn declined(_: u32, step: Step) -> anyhow::Result<u32> {
        anyhow::ensure!(step.attempt() > 1, "connection refused");
        Err(anyhow::Error::from(acemq::ruled_out("no such address")).context("cannot ship"))
    }
    for is_pivot in [true, false] {
        let mut hotel = Hotel::open().await;
        let charged = hotel.builder().external_step("charge", charge, refund);
        let saga = match is_pivot {
            true => charged.external_action("ship", declined).pivot(),
            false => {
                charged.external_action("ship", ship).pivot().external_action("points", declined)
            }
        };
        hotel.saga = saga.build().unwrap();
        let _worker = hotel.book().await;
        let instance = after(&hotel, MINUTE).await;
        assert_eq!((instance.cause, instance.is_halted), (Some(FailureCause::Refused), !is_pivot));
        assert_eq!(instance.steps.last().unwrap().is_in_doubt, !is_pivot);
        assert_eq!(hotel.world.is_charged("b-1"), !is_pivot);
    }
}
