use std::assert_matches;

use super::{store::Down, *};

#[tokio::test(start_paused = true)]
async fn workers_run_started_instances_concurrently() {
    let store = MemorySagaStore::new();
    let trace = Trace::default();
    let now = Arc::new(AtomicU32::new(0));
    let most = Arc::new(AtomicU32::new(0));
    let step = {
        let now = Arc::clone(&now);
        let most = Arc::clone(&most);
        move |given: u32, _: StepContext| {
            let now = Arc::clone(&now);
            let most = Arc::clone(&most);
            async move {
                let running = now.fetch_add(1, Ordering::Relaxed) + 1;
                most.fetch_max(running, Ordering::Relaxed);
                tokio::time::sleep(SECOND).await;
                now.fetch_sub(1, Ordering::Relaxed);
                Ok::<_, HandlerError>(given)
            }
        }
    };
    let saga = Saga::durable("order", store)
        .external_step("work", step, nothing)
        .external_step("note", noted(&trace), nothing)
        .build()
        .unwrap();
    for id in 0..100 {
        let begun = saga.start(&format!("o-{id}"), &id).await.unwrap();
        assert_eq!(begun, SagaBegun::New);
    }
    assert_eq!(saga.start("o-7", &0).await.unwrap(), SagaBegun::AlreadyThere);
    let workers = [0, 1].map(|_| saga.worker().concurrency(5).start());
    for id in 0..100 {
        until(&saga, &format!("o-{id}"), SagaStatus::Completed).await;
    }
    let counters = workers.each_ref().map(SagaWorker::counters);
    assert_eq!(counters.iter().map(|counters| counters.completed).sum::<u64>(), 100);
    assert!(counters.iter().all(|counters| counters.taken >= 20), "{counters:?}");
    assert_eq!((trace.all().len(), most.load(Ordering::Relaxed)), (100, 10));
}

// promise: SG-7
#[tokio::test(start_paused = true)]
async fn worker_reports_store_outage_and_recovers() {
    let store = Spy::new();
    let trace = Trace::default();
    let saga = three_steps(store.clone(), &trace);
    let _ = saga.start("o-1", &1).await.unwrap();
    store.is(Down::Yes);
    let (log, _guard) = testkit::logs::of_this_thread();
    let worker = saga.worker().start();
    let mut states = worker.states();
    let failing = |state: &SagaWorkerState| matches!(state, SagaWorkerState::Failing { .. });
    let reason = format!("{:?}", *states.wait_for(failing).await.unwrap());
    assert!(reason.contains("the database is away"), "{reason}");
    let asked = store.calls().len();
    tokio::time::sleep(600 * SECOND).await;
    let asked = store.calls().len() - asked;
    assert!((120..250).contains(&asked), "{asked} times in ten minutes");
    assert_eq!(log.lines_with(&["WARN", "saga store failed"]).len(), 1);
    store.is(Down::No);
    let recovered = tokio::time::Instant::now();
    until(&saga, "o-1", SagaStatus::Completed).await;
    assert!(recovered.elapsed() < 10 * SECOND, "{:?}", recovered.elapsed());
    assert_eq!(worker.state(), SagaWorkerState::Active);
    assert_eq!(trace.all().len(), 3);
}

// promise: SG-7
#[tokio::test(start_paused = true)]
async fn worker_keeps_step_output_through_store_outage() {
    let store = Spy::new();
    let trace = Trace::default();
    let down = {
        let store = store.clone();
        let trace = trace.clone();
        move |given: u32, step: StepContext| {
            trace.note(format!("pay #{}", step.attempt()));
            store.is(Down::Yes);
            std::future::ready(Ok::<_, HandlerError>(given + 1))
        }
    };
    let saga = Saga::durable("order", store.clone())
        .external_step("pay", down, nothing)
        .external_step("ship", noted(&trace), nothing)
        .build()
        .unwrap();
    let _ = saga.start("o-1", &1).await.unwrap();
    let _worker = saga.worker().start();
    tokio::time::sleep(10 * LEASE).await;
    store.is(Down::No);
    until(&saga, "o-1", SagaStatus::Completed).await;
    assert_eq!(trace.all(), ["pay #1", "ship 2 #1"]);
}

#[tokio::test(start_paused = true)]
async fn close_finishes_running_step_and_releases_lease() {
    let trace = Trace::default();
    let slow = {
        let trace = trace.clone();
        move |given: u32, step: StepContext| {
            trace.note(format!("{} #{}", step.step(), step.attempt()));
            async move {
                tokio::time::sleep(5 * SECOND).await;
                Ok::<_, HandlerError>(given + 1)
            }
        }
    };
    let saga = Saga::durable("order", MemorySagaStore::new())
        .external_step("pay", slow, nothing)
        .external_step("ship", noted(&trace), nothing)
        .build()
        .unwrap();
    let _ = saga.start("o-1", &1).await.unwrap();
    let worker = saga.worker().start();
    while trace.all().is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    worker.close().await.unwrap();
    worker.close().await.unwrap();
    assert_eq!(worker.state(), SagaWorkerState::Stopped);
    assert_eq!(trace.all(), ["pay #1"]);
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert!(!instance.is_held);
    assert_eq!(instance.step("pay").unwrap().status, SagaStepStatus::Done);
    // A graceful shutdown does not count as a crash.
    let _worker = saga.worker().start();
    until(&saga, "o-1", SagaStatus::Completed).await;
    assert_eq!(trace.all(), ["pay #1", "ship 2 #1"]);
}

#[tokio::test(start_paused = true)]
async fn close_is_bounded_and_drop_stops_immediately() {
    let saga = Saga::durable("order", MemorySagaStore::new())
        .external_step("pay", hangs::<u32>, nothing)
        .timeout(100 * LEASE)
        .build()
        .unwrap();
    let _ = saga.start("o-1", &1).await.unwrap();
    let worker = saga.worker().drain_timeout(3 * SECOND).start();
    let held = async || saga.instances().find("o-1").await.unwrap().unwrap().is_held;
    while !held().await {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let began = tokio::time::Instant::now();
    assert_eq!(worker.close().await.unwrap_err().kind(), ErrorKind::Timeout);
    assert_eq!(worker.close().await.unwrap_err().kind(), ErrorKind::Timeout);
    assert_eq!(worker.state(), SagaWorkerState::Stopped);
    assert_eq!(began.elapsed(), 3 * SECOND);
    tokio::time::sleep(LEASE).await;
    assert!(!held().await, "whatever was in hand renews nothing");
}

#[tokio::test(start_paused = true)]
async fn owning_client_reports_step_cancelled_by_drain() {
    let broker = crate::transport::MemoryBroker::new();
    let mq = crate::connect(broker.url()).drain_timeout(3 * SECOND).await.unwrap();
    let saga =
        Saga::durable("order", MemorySagaStore::new()).external_step("pay", hangs::<u32>, nothing);
    let saga = saga.build().unwrap();
    let _ = saga.start("o-1", &1).await.unwrap();
    let _worker = saga.worker().owned_by(&mq).start();
    tokio::time::sleep(SECOND).await;
    let error = mq.close().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(error.to_string().contains("saga \"order\""), "{error}");
}

// promise: SG-14
#[tokio::test(start_paused = true)]
async fn changed_step_list_conflicts_and_keeps_instance() {
    let store = MemorySagaStore::new();
    let trace = Trace::default();
    let old = three_steps(store.clone(), &trace);
    let _ = old.start("o-old", &1).await.unwrap();
    let before = store.find("order/o-old").await.unwrap().unwrap();
    let new = Saga::durable("order", store.clone())
        .external_step("pay", noted(&trace), nothing)
        .external_step("ship", noted(&trace), nothing)
        .build()
        .unwrap();
    let (log, _guard) = testkit::logs::of_this_thread();
    let _ = new.start("o-new", &1).await.unwrap();
    let worker = new.worker().start();
    until(&new, "o-new", SagaStatus::Completed).await;
    tokio::time::sleep(10 * LEASE).await;
    let error = new.run("o-old", &1).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Conflict);
    assert!(error.to_string().contains("[pay, reserve, ship]"), "{error}");
    assert!(!log.lines_with(&["WARN", "o-old", "[pay, reserve, ship]", "[pay, ship]"]).is_empty());
    assert_eq!(worker.counters().other_steps, 1);
    let after = store.find("order/o-old").await.unwrap().unwrap();
    assert_eq!((before.state, before.version), (after.state, after.version));
    // A worker with the old steps finishes it.
    let _old_worker = old.worker().start();
    until(&old, "o-old", SagaStatus::Completed).await;
}

// promise: SG-7
#[tokio::test(start_paused = true)]
async fn store_panic_does_not_stop_worker() {
    let store = Spy::new();
    let trace = Trace::default();
    let saga = three_steps(store.clone(), &trace);
    let _ = saga.start("o-1", &1).await.unwrap();
    store.is(Down::Panicking);
    let worker = saga.worker().start();
    tokio::time::sleep(SECOND).await;
    let state = worker.state();
    assert_matches!(&state, SagaWorkerState::Failing { reason } if reason.contains("panicked"));
    store.is(Down::No);
    until(&saga, "o-1", SagaStatus::Completed).await;
}

// promise: SG-7
#[tokio::test(start_paused = true)]
async fn store_panic_during_save_does_not_rerun_step() {
    let store = Spy::new();
    let trace = Trace::default();
    let pay = {
        let store = store.clone();
        let pay = noted(&trace);
        move |input: u32, step: StepContext| {
            store.is(Down::Panicking);
            pay(input, step)
        }
    };
    let saga =
        Saga::durable("order", store.clone()).external_step("pay", pay, nothing).build().unwrap();
    let _ = saga.start("o-1", &1).await.unwrap();
    let worker = saga.worker().start();
    tokio::time::sleep(10 * SECOND).await;
    assert_matches!(worker.state(), SagaWorkerState::Failing { .. });
    store.is(Down::No);
    until(&saga, "o-1", SagaStatus::Completed).await;
    assert_eq!(trace.all(), ["pay 1 #1"]);
}

#[tokio::test(start_paused = true)]
async fn idle_worker_with_silent_store_closes_promptly() {
    let store = Spy::new();
    store.refuses(|_, _, _| Some(ErrorKind::Timeout));
    let worker = three_steps(store, &Trace::default()).worker().start();
    tokio::time::sleep(SECOND).await;
    let began = tokio::time::Instant::now();
    worker.close().await.unwrap();
    assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());
}

// promise: SG-14
#[tokio::test(start_paused = true)]
async fn stranded_instance_degrades_health_until_it_is_abandoned() {
    let broker = crate::transport::MemoryBroker::new();
    let mq = crate::connect(broker.url()).await.unwrap();
    let store = MemorySagaStore::new().outbox(crate::outbox::MemoryOutboxStore::new());
    let trace = Trace::default();
    let steps = || {
        Saga::durable("order", store.clone())
            .external_step("pay", noted(&trace), nothing)
            .external_compensation(undone(&trace))
            .message_step::<u32>("book", sends_nothing, sends_nothing)
            .timeout(100 * LEASE)
    };
    let old = steps().build().unwrap();
    let new = steps().external_step("ship", noted(&trace), nothing).build().unwrap();
    let _ = old.start("o-1", &1).await.unwrap();
    let old_worker = old.worker().start();
    until(&old, "o-1", SagaStatus::Waiting).await;
    old_worker.close().await.unwrap();

    let _worker = new.worker().owned_by(&mq).start();
    tokio::time::sleep(SECOND / 10).await;
    let health = mq.health().await;
    assert_eq!(health.status, crate::health::HealthStatus::Degraded);
    assert!(health.to_string().contains("1 instance started with different steps"), "{health}");

    let abandon = async |id| new.instances().abandon(id, "refunded").await.unwrap();
    assert_eq!(abandon("o-1").await, SagaResolution::Done);
    assert_eq!(abandon("o-1").await, SagaResolution::NotUnresolved);
    assert_eq!(abandon("o-2").await, SagaResolution::NotFound);
    for step in until(&new, "o-1", SagaStatus::Compensated).await.steps {
        assert_eq!(
            (step.status, step.note.as_deref()),
            (SagaStepStatus::Resolved, Some("refunded"))
        );
    }
    // Nothing will undo the booking, so its reply must reach an operator.
    let late = reply(&new, "order/o-1", "book", Ok(7)).await.unwrap_err();
    assert_eq!(late.kind(), ErrorKind::Conflict);
    assert!(!old.run("o-1", &1).await.unwrap().needs_attention());
    tokio::time::sleep(12 * SECOND).await;
    assert_eq!(mq.health().await.status, crate::health::HealthStatus::Up);
    assert_eq!(trace.all(), ["pay 1 #1"]);
}

#[tokio::test(start_paused = true)]
async fn abandon_refuses_a_leased_instance() {
    let saga =
        Saga::durable("order", MemorySagaStore::new()).external_step("pay", hangs::<u32>, nothing);
    let saga = saga.build().unwrap();
    let _ = saga.start("o-1", &1).await.unwrap();
    let _worker = saga.worker().start();
    tokio::time::sleep(SECOND).await;
    assert_eq!(saga.instances().abandon("o-1", "no").await.unwrap(), SagaResolution::GoesOn);
}
