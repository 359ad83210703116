//! Sagas in tests on the memory broker.

use super::*;
use crate::{
    outbox::MemoryOutboxStore,
    testing::{Faults, MemoryBroker},
};

#[tokio::test(start_paused = true)]
async fn wait_until_idle_waits_for_steps_but_not_replies() {
    let broker = MemoryBroker::new();
    let trace = Trace::default();
    let saga: Numbers =
        Saga::durable("order", MemorySagaStore::new().outbox(MemoryOutboxStore::new()))
            .external_step("pay", fails_at_first(&trace, 1), nothing)
            .retry(RetryPolicy::fixed(2, LEASE))
            .external_compensation(hangs)
            .compensation_retry(RetryPolicy::none())
            .message_step("book", sends_nothing, sends_nothing)
            .timeout(100 * LEASE)
            .build()
            .unwrap();
    broker.watch_saga(&saga);
    let _ = saga.start("o-1", &1).await.unwrap();
    for status in [SagaStatus::Waiting, SagaStatus::Unresolved] {
        let error = broker.wait_until_idle(SECOND).await.unwrap_err();
        assert!(error.to_string().contains("saga \"order\" with 1 active instance"), "{error}");
        let worker = saga.worker().start();
        broker.wait_until_idle(2 * LEASE).await.unwrap();
        assert_eq!(saga.instances().find("o-1").await.unwrap().unwrap().status, status);
        worker.close().await.unwrap();
        tokio::time::sleep(100 * LEASE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn reruns_repeat_steps_and_compensations_of_owned_worker() {
    let test = Faults::none().reruns(1.0).seeds(0..1).run(async |broker| {
        let mq = crate::connect(broker.url()).await?;
        let trace = Trace::default();
        let saga = Saga::durable("order", MemorySagaStore::new())
            .max_crashes(0)
            .external_step("pay", noted(&trace), nothing)
            .external_compensation(undone(&trace))
            .external_step("ship", refused::<u32>, nothing)
            .build()?;
        let _worker = saga.worker().owned_by(&mq).start();
        assert!(!saga.run("o-1", &1).await?.needs_attention());
        assert_eq!(trace.all(), ["pay 1 #1", "pay 1 #2", "undo pay 2 #1", "undo pay 2 #2"]);
        assert_eq!(broker.injected_faults()[0], r#"reran step "pay" of saga "order" for "o-1""#);
        Ok(mq.close().await?)
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn busy_saga_error_names_step_error_and_cure() {
    let broker = MemoryBroker::new();
    let saga: Numbers = Saga::durable("order", MemorySagaStore::new())
        .external_step("charge", fails, fails)
        .build()
        .unwrap();
    broker.watch_saga(&saga);
    let _ = saga.start("o-1", &1).await.unwrap();
    let error = saga.pass_time(LEASE).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(error.to_string().contains("no worker has claimed it"), "{error}");

    let _worker = saga.worker().start();
    for kind in ["step", "compensation"] {
        let error = broker.wait_until_idle(LEASE).await.unwrap_err().to_string();
        let expected = format!("order/o-1; {kind} \"charge\"; last error: none is free");
        assert!(error.contains(&expected) && error.contains("pass_time"), "{error}");
        saga.pass_time(10 * LEASE).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn pass_time_makes_same_calls_in_same_order_as_waiting() {
    async fn limited<T>(minutes: u32, step: StepContext<Trace>) -> anyhow::Result<T> {
        step.state().note(format!("{} #{}", step.id(), step.attempt()));
        anyhow::bail!(crate::retry_after(minutes * LEASE, "429"))
    }
    let mut calls = Vec::new();
    for is_skipped in [false, true] {
        let trace = Trace::default();
        let saga: Numbers = Saga::durable("order", MemorySagaStore::new())
            .with_state(trace.clone())
            .external_step("charge", limited, limited)
            .build()
            .unwrap();
        for (id, minutes) in [("a", 13), ("b", 17), ("c", 19)] {
            let _ = saga.start(id, &minutes).await.unwrap();
        }
        let _worker = saga.worker().poll(5 * SECOND).start();
        match is_skipped {
            true => saga.pass_time(140 * LEASE).await.unwrap(),
            false => tokio::time::sleep(140 * LEASE).await,
        }
        calls.push(trace.all());
    }
    assert_eq!(calls[0], calls[1]);
    assert_eq!(calls[0].len(), 12 + 9 + 8);
}

#[tokio::test(start_paused = true)]
async fn pass_time_outlasts_lease_of_dropped_worker() {
    let charge = async |cents: u32, _: StepContext| {
        tokio::time::sleep(3 * SECOND).await;
        anyhow::Ok(cents)
    };
    let steps = Saga::durable("order", MemorySagaStore::new());
    let saga = steps.external_step("charge", charge, fails).build().unwrap();
    let _ = saga.start("o-1", &1).await.unwrap();
    let crashing = saga.worker().start();
    tokio::time::sleep(SECOND).await;
    drop(crashing);

    let _worker = saga.worker().start();
    saga.pass_time(LEASE).await.unwrap();
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert_eq!((instance.status, instance.steps[0].attempts.crashed), (SagaStatus::Completed, 1));
}
