//! Waits whose check fails, cannot run or was not notified.

use acemq::saga::{FailureCause, NotifyOutcome, SagaFilter, SagaResolution};

use super::{
    database,
    hotel::{Hotel, Step, TWO_DAYS, Tx, confirmed},
    *,
};

// promise: SG-18
#[database::test]
async fn events_in_retry_delay_use_no_attempts() {
    let mut hotel = Hotel::open().await;
    let waiting = hotel.builder().wait_until("confirmed", TWO_DAYS, confirmed);
    hotel.saga = waiting.retry(acemq::RetryPolicy::fixed(2, LEASE)).build().unwrap();
    hotel.world.set_down("check", true);
    let _worker = hotel.book().await;
    let before = hotel.until_asleep().await;
    assert!(before.retrying().is_none(), "one failure is no incident");
    for _ in 0..20 {
        hotel.nudge().await;
    }
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
    assert_eq!(hotel.saga.instances().find("b-1").await.unwrap(), Some(before));
    hotel.world.set_down("check", false);
    hotel.saga.pass_time(LEASE).await.unwrap();
    hotel.until(SagaStatus::Completed).await;
}

// promise: SG-23
#[database::test]
async fn resume_makes_wait_check_again() {
    let hotel = Hotel::open().await;
    let _worker = hotel.book().await;
    let waits_until = hotel.until_asleep().await.waits_until;
    let operator = hotel.saga.instances();
    assert_eq!(operator.resume("b-1").await.unwrap(), SagaResolution::Done);
    assert_eq!(hotel.until_asleep().await.waits_until, waits_until);
    hotel.database.execute("INSERT INTO confirmations (id) VALUES ('b-1')").await;
    assert_eq!(operator.resume("b-1").await.unwrap(), SagaResolution::Done);
    hotel.assert_whole().await;
    assert_eq!(operator.resume("b-2").await.unwrap(), SagaResolution::NotFound);
}

// promises: SG-9, SG-15
#[database::test]
async fn stranded_wait_is_listed_and_keeps_deadline() {
    async fn expects_text(_: String, _: Step, _: &mut Tx) -> anyhow::Result<Option<u32>> {
        Ok(None)
    }
    let mut hotel = Hotel::open().await;
    let timed = hotel.builder().deadline(10 * LEASE);
    hotel.saga = timed.wait_until("confirmed", TWO_DAYS, confirmed).build().unwrap();
    let worker = hotel.book().await;
    hotel.until_asleep().await;
    worker.close().await.unwrap();

    let changed = Saga::durable("order", hotel.store.clone()).with_state(hotel.world.clone());
    let changed = changed.wait_until("confirmed", TWO_DAYS, expects_text).build().unwrap();
    let _worker = changed.worker().start();
    hotel.nudge().await;
    let stranded = async || changed.instances().list(&SagaFilter::new().stranded()).await.unwrap();
    eventually("b-1 is stranded", SOON, async || stranded().await.len() == 1).await;
    changed.pass_time(10 * LEASE).await.unwrap();
    assert_eq!(hotel.until(SagaStatus::Compensated).await.cause, Some(FailureCause::Deadline));
}
