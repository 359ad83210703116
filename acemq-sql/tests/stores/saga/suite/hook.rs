//! The failure hook, the cause of a failure, and the saga's input.

use acemq::saga::{CancelOutcome, FailureCause, NotifyOutcome, SagaResolution, SagaStepStatus};

use super::{
    database,
    hotel::{Hotel, Step, TWO_DAYS, Tx, charge, refund},
    *,
};

// promise: SG-21
#[database::test]
async fn hook_runs_once_before_compensations_with_typed_cause() {
    for (cause, step, reason) in [
        (FailureCause::Cancelled, "confirmed", "cancelled: the guest asked"),
        (FailureCause::TimedOut, "confirmed", "the wait timed out"),
        (FailureCause::Refused, "ship", "cancelled: by the carrier"),
    ] {
        let hotel = Hotel::with_pivot().await;
        let _worker = hotel.book().await;
        hotel.until_asleep().await;
        match cause {
            FailureCause::Cancelled => _ = hotel.cancel("b-1").await,
            FailureCause::TimedOut => hotel.saga.pass_time(TWO_DAYS).await.unwrap(),
            _ => {
                hotel.world.refuse_at("ship");
                assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
            }
        }
        let instance = hotel.assert_undone().await;
        assert_eq!(instance.cause, Some(cause));
        assert_eq!(hotel.world.failures(), [(100, cause, step.to_owned(), reason.to_owned())]);
        assert!(hotel.world.calls().ends_with("failed refund release"), "{}", hotel.world.calls());
        assert_eq!(hotel.database.count("effects WHERE id = 'failed b-1'").await, 1);
        assert_eq!(instance.on_failure.unwrap().status, SagaStepStatus::Done);
        let result = hotel.saga.run("b-1", &100).await.unwrap();
        assert_eq!(result.compensated(), ["charge", "hold"]);
        assert_eq!(result.completed()[0], "hold");
    }
}

// promise: SG-21
#[database::test]
async fn hook_runs_after_cancel_before_first_step_and_not_after_success() {
    let hotel = Hotel::with_pivot().await;
    let _ = hotel.saga.start("b-2", &7).await.unwrap();
    assert_eq!(hotel.cancel("b-2").await, CancelOutcome::Accepted);
    let _worker = hotel.ship().await;
    let completed = hotel.until(SagaStatus::Completed).await;
    until(&hotel.store, "b-2", SagaStatus::Compensated).await;
    let reason = "cancelled: the guest asked".to_owned();
    assert_eq!(hotel.world.failures(), [(7, FailureCause::Cancelled, "hold".to_owned(), reason)]);

    let steps = ["hold", "charge", "confirmed", "ship", "points"];
    assert!(hotel.saga.steps().eq(steps));
    assert!(completed.steps.iter().map(|step| &step.name).eq(steps));
    assert_eq!(completed.on_failure.unwrap().status, SagaStepStatus::Pending);
    assert_eq!(completed.cause, None);
}

// promises: SG-8, SG-21
#[database::test]
async fn failing_hook_is_retried_and_then_unresolved() {
    let hotel = Hotel::with_pivot().await;
    let _worker = hotel.book().await;
    hotel.until_asleep().await;
    hotel.world.fail_at("failed");
    hotel.world.refuse_at("failed");
    assert_eq!(hotel.cancel("b-1").await, CancelOutcome::Accepted);
    let instance = hotel.until(SagaStatus::Unresolved).await;
    assert_eq!(Vec::from_iter(instance.unresolved().map(|step| &*step.name)), ["on_failure"]);
    assert!(hotel.world.calls().ends_with("failed failed refund release"));
    assert_eq!(hotel.saga.run("b-1", &100).await.unwrap().unresolved()[0].step(), "on_failure");
    assert_eq!(hotel.database.count("effects WHERE id = 'failed b-1'").await, 0);

    let retried = hotel.saga.instances().retry_compensation("b-1", "on_failure").await.unwrap();
    assert_eq!(retried, SagaResolution::Done);
    hotel.assert_undone().await;
    assert_eq!(hotel.database.count("effects WHERE id = 'failed b-1'").await, 1);
}

// promise: SG-21
#[database::test]
async fn abandon_skips_hook() {
    let hotel = Hotel::with_pivot().await;
    let _worker = hotel.book().await;
    hotel.until_asleep().await;
    let abandoned = hotel.saga.instances().abandon("b-1", "by hand").await.unwrap();
    assert_eq!(abandoned, SagaResolution::Done);
    let instance = hotel.until(SagaStatus::Compensated).await;
    assert_eq!((instance.cause, instance.due_at), (Some(FailureCause::Abandoned), None));
    assert_eq!(instance.on_failure.unwrap().status, SagaStepStatus::Resolved);
    assert_eq!(hotel.world.failures(), []);
}

// promise: SG-21
#[database::test]
async fn exhausted_retries_and_deadline_have_own_causes() {
    for (delay, cause) in [(LEASE, FailureCause::Failed), (2 * TWO_DAYS, FailureCause::Deadline)] {
        let mut hotel = Hotel::open().await;
        hotel.saga = hotel
            .builder()
            .deadline(TWO_DAYS)
            .external_step("charge", charge, refund)
            .retry(acemq::RetryPolicy::fixed(2, delay))
            .build()
            .unwrap();
        hotel.world.set_down("charge", true);
        let _worker = hotel.book().await;
        hotel.until_asleep().await;
        hotel.saga.pass_time(TWO_DAYS).await.unwrap();
        assert_eq!(hotel.until(SagaStatus::Compensated).await.cause, Some(cause));
    }
}

#[database::test]
async fn step_reads_saga_input_and_mismatch_strands_instance() {
    async fn adds_input(quote: u32, step: Step, _: &mut Tx) -> anyhow::Result<u32> {
        Ok(quote + step.input::<u32>()?)
    }
    async fn expects_text(_: u32, step: Step, _: &mut Tx) -> anyhow::Result<u32> {
        Ok(step.input::<String>()?.parse()?)
    }
    let hotel = Hotel::open().await;
    let quote = async |_: u32, _: Step, _: &mut Tx| anyhow::Ok(5);
    let quoted = || hotel.builder().transactional_step("quote", quote);
    let broken = quoted().transactional_step("total", expects_text).build().unwrap();
    let error = broken.run("b-1", &100).await.unwrap_err();
    assert_eq!(error.kind(), acemq::ErrorKind::Decode);
    let stranded = hotel.until(SagaStatus::Running).await;
    assert!(stranded.stranded.as_ref().unwrap().contains("cannot read the saga's input"));
    assert_eq!(stranded.current_step().unwrap().attempts.begun, 0);

    let fixed = quoted().transactional_step("total", adds_input).build().unwrap();
    hotel.pass_time_until_due(&["b-1"]).await;
    assert_eq!(fixed.run("b-1", &100).await.unwrap().output(), Some(&105));
}
