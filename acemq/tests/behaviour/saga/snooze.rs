//! Steps that wait without using an attempt.

use std::time::Duration;

use acemq::{
    HandlerError, RetryPolicy, Saga,
    saga::{MemorySagaStore, SagaStatus, StepContext},
    snooze,
};
use tokio::time::{Instant, sleep};

const MINUTE: Duration = Duration::from_secs(60);

/// Is ready after half an hour.
fn export(start: Instant) -> Result<u64, HandlerError> {
    if start.elapsed() < 30 * MINUTE {
        return Err(snooze(10 * MINUTE).into());
    }
    Ok(start.elapsed().as_secs() / 60)
}

/// Each policy has one attempt, with whether the export completes under it.
fn policies() -> [(RetryPolicy, bool); 2] {
    [(RetryPolicy::none(), true), (RetryPolicy::none().give_up_after(15 * MINUTE), false)]
}

#[tokio::test(start_paused = true)]
async fn durable_step_snoozes_until_its_age_limit() {
    for (policy, completes) in policies() {
        let start = Instant::now();
        let action = async move |(): (), _: StepContext| export(start);
        let undo = async |(): (), _: StepContext| Ok::<_, HandlerError>(());
        let saga = Saga::durable("report", MemorySagaStore::new());
        let saga = saga.external_step("export", action, undo).retry(policy).build().unwrap();
        let _worker = saga.worker().start();
        let _ = saga.start("r-1", &()).await.unwrap();
        let instance = async || saga.instances().find("r-1").await.unwrap().unwrap();
        sleep(19 * MINUTE).await;
        let waiting = instance().await;
        assert!(
            waiting.status == SagaStatus::Running && waiting.retrying().is_none(),
            "{waiting:?}"
        );
        sleep(12 * MINUTE).await;
        let ended = if completes { SagaStatus::Completed } else { SagaStatus::Compensated };
        assert_eq!(instance().await.status, ended);
    }
}

#[tokio::test(start_paused = true)]
async fn in_process_step_snoozes_until_its_age_limit() {
    for (policy, completes) in policies() {
        let start = Instant::now();
        let saga = Saga::named("report").step("export", move |(): ()| async move { export(start) });
        let result = saga.retry(policy).build().unwrap().run(()).await;
        assert_eq!(result.output(), completes.then_some(&30));
    }
}
