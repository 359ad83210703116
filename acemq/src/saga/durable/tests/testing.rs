//! Sagas in tests on the memory broker.

use super::*;
use crate::{
    outbox::MemoryOutboxStore,
    testing::{Faults, MemoryBroker},
};

#[tokio::test(start_paused = true)]
async fn wait_until_idle_waits_for_steps_but_not_replies() {
    let (broker, trace) = (MemoryBroker::new(), Trace::default());
    let saga: Numbers =
        Saga::durable("order", MemorySagaStore::new().outbox(MemoryOutboxStore::new()))
            .step("pay", fails_at_first(&trace, 1))
            .retry(RetryPolicy::fixed(2, LEASE))
            .compensate_with(hangs)
            .step_by_message("book", |_, _| std::future::ready(Ok([])))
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
        let (mq, trace) = (crate::connect(broker.url()).await?, Trace::default());
        let saga = Saga::durable("order", MemorySagaStore::new())
            .max_crashes(0)
            .step("pay", noted(&trace))
            .compensate_with(undone(&trace))
            .step("ship", fails::<u32>)
            .build()?;
        let _worker = saga.worker().owned_by(&mq).start();
        assert!(!saga.run("o-1", &1).await?.needs_attention());
        assert_eq!(trace.all(), ["pay 1 #1", "pay 1 #2", "undo pay 2 #1", "undo pay 2 #2"]);
        assert_eq!(broker.injected_faults()[0], r#"reran step "pay" of saga "order" for "o-1""#);
        Ok(mq.close().await?)
    });
    test.await;
}
