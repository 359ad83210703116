//! Faulty stores, and instances that cannot be resumed.

use std::sync::atomic::AtomicBool;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// A number that fails to deserialize while `IS_PICKY` is set.
#[derive(Debug, serde::Serialize)]
struct Picky(u32);

static IS_PICKY: AtomicBool = AtomicBool::new(false);

impl<'de> serde::Deserialize<'de> for Picky {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> std::result::Result<Self, D::Error> {
        if IS_PICKY.load(Ordering::Relaxed) {
            return Err(serde::de::Error::custom("it is another type by now"));
        }
        u32::deserialize(from).map(Self)
    }
}

/// Whether a write postpones its instance.
fn is_put_aside(write: &SagaWrite) -> bool {
    write.next == SagaNext::After(MINUTE)
}

// promise: SG-15
#[tokio::test(start_paused = true)]
async fn undecodable_state_keeps_progress_in_both_directions() {
    IS_PICKY.store(true, Ordering::Relaxed);
    let store = MemorySagaStore::new();
    let trace = Trace::default();
    let paying = trace.clone();
    let saga = Saga::durable("order", store)
        .external_step(
            "pay",
            move |given: u32, step: StepContext| {
                paying.note(format!("pay #{}", step.attempt()));
                std::future::ready(Ok::<_, HandlerError>(Picky(given)))
            },
            nothing,
        )
        .external_compensation(nothing::<Picky>)
        .external_step(
            "reserve",
            |given: Picky, _| std::future::ready(Ok::<_, HandlerError>(given.0)),
            nothing,
        )
        .external_compensation(undone(&trace))
        .external_step(
            "ship",
            |_: u32, _| {
                IS_PICKY.store(true, Ordering::Relaxed);
                std::future::ready(Err::<u32, _>(HandlerError::fatal("no ship")))
            },
            nothing,
        )
        .build()
        .unwrap();
    let _ = saga.start("o-1", &1).await.unwrap();
    let _worker = saga.worker().start();
    tokio::time::sleep(10 * LEASE).await;
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert_eq!((instance.status, instance.is_held), (SagaStatus::Running, false));
    let reserve = instance.step("reserve").unwrap();
    assert_eq!(instance.step("pay").unwrap().status, SagaStepStatus::Done);
    let attempts = &reserve.attempts;
    assert_eq!((attempts.begun, attempts.crashed, attempts.is_under_way), (0, 0, false));

    IS_PICKY.store(false, Ordering::Relaxed);
    tokio::time::sleep(10 * LEASE).await;
    let instance = until(&saga, "o-1", SagaStatus::Compensating).await;
    assert!(instance.stranded.as_ref().unwrap().contains("the compensation of step \"pay\""));
    assert_eq!(instance.step("pay").unwrap().compensation.begun, 0);

    IS_PICKY.store(false, Ordering::Relaxed);
    let instance = until(&saga, "o-1", SagaStatus::Compensated).await;
    assert_eq!(instance.step("pay").unwrap().status, SagaStepStatus::Compensated);
    assert_eq!(trace.all(), ["pay #1", "undo reserve 1 #1"], "nothing twice");
}

#[tokio::test(start_paused = true)]
async fn rejected_write_is_not_counted_as_crash() {
    for (kind, undoes) in [(ErrorKind::Config, false), (ErrorKind::TooLarge, true)] {
        let store = Spy::new();
        let trace = Trace::default();
        let order = three_steps(store.clone(), &trace);
        let failing = Saga::durable("order", store.clone())
            .external_step("pay", noted(&trace), nothing)
            .external_compensation(undone(&trace))
            .external_step("ship", refused::<u32>, nothing)
            .build()
            .unwrap();
        let saga = if undoes { failing } else { order };
        store.refuses(move |call, _, write| {
            let write = write.filter(|write| call == "write" && !is_put_aside(write))?;
            let is_undone = write.status == SagaStatus::Compensated;
            (!undoes || is_undone).then_some(kind)
        });
        let _ = saga.start("o-1", &1).await.unwrap();
        let worker = saga.worker().start();
        tokio::time::sleep(20 * MINUTE).await;
        let instance = saga.instances().find("o-1").await.unwrap().unwrap();
        let pay = instance.step("pay").unwrap();
        assert_eq!((pay.attempts.crashed, pay.compensation.crashed), (0, 0), "{pay:?}");
        assert!(!instance.is_held && !instance.status.is_over(), "{instance:?}");
        // A step whose outcome was not saved is in doubt.
        assert_eq!(pay.is_in_doubt, !undoes);
        assert!(worker.counters().failed >= 15, "{:?}", worker.counters());
        store.refuses_nothing();
        let end = if undoes { SagaStatus::Compensated } else { SagaStatus::Completed };
        until(&saga, "o-1", end).await;
    }
}

// promise: SG-7
#[tokio::test(start_paused = true)]
async fn unwritable_instance_does_not_stop_worker() {
    for refuses_renewals in [false, true] {
        let store = Spy::new();
        let trace = Trace::default();
        let saga = three_steps(store.clone(), &trace);
        store.refuses(move |call, key, write| {
            let asked = match call {
                "write" => write.is_some_and(|write| !is_put_aside(write)),
                "renew" => refuses_renewals,
                _ => false,
            };
            (asked && key == "order/bad").then_some(ErrorKind::Store)
        });
        let _ = saga.start("bad", &1).await.unwrap();
        let worker = saga.worker().start();
        while trace.all().is_empty() {
            tokio::time::sleep(SECOND).await;
        }
        if refuses_renewals {
            let mut states = worker.states();
            let failing =
                |state: &SagaWorkerState| matches!(state, SagaWorkerState::Failing { .. });
            let reason = format!("{:?}", *states.wait_for(failing).await.unwrap());
            assert!(reason.contains("cannot save a saga's progress"), "{reason}");
        }
        let _ = saga.start("good", &1).await.unwrap();
        let began = tokio::time::Instant::now();
        until(&saga, "good", SagaStatus::Completed).await;
        assert!(began.elapsed() <= 10 * SECOND, "{:?}", began.elapsed());
        assert_eq!(worker.state() == SagaWorkerState::Active, !refuses_renewals);
        store.refuses_nothing();
        until(&saga, "bad", SagaStatus::Completed).await;
        worker.states().wait_for(|state| *state == SagaWorkerState::Active).await.unwrap();
    }
}

// promise: SG-7
#[tokio::test(start_paused = true)]
async fn refused_login_at_every_write_fails_run_but_only_delays_worker() {
    let store = Spy::new();
    let trace = Trace::default();
    let saga = three_steps(store.clone(), &trace);
    store.refuses(|call, _, _| (call == "write").then_some(ErrorKind::Authentication));
    let run = tokio::time::timeout(SECOND, saga.run("awaited", &10)).await;
    assert_eq!(run.unwrap().unwrap_err().kind(), ErrorKind::Authentication);

    let _ = saga.start("o-1", &1).await.unwrap();
    let worker = saga.worker().start();
    tokio::time::sleep(10 * LEASE).await;
    assert!(format!("{:?}", worker.state()).contains("it is refused"), "{:?}", worker.state());
    store.refuses_nothing();
    until(&saga, "o-1", SagaStatus::Completed).await;
    assert_eq!(trace.count("pay 1 #"), 1);
}

#[tokio::test(start_paused = true)]
async fn write_refused_for_one_instance_frees_its_slot_and_degrades_health() {
    let store = Spy::new();
    let saga = three_steps(store.clone(), &Trace::default());
    store.refuses(|_, key, write| {
        (key == "order/bad" && !is_put_aside(write?)).then_some(ErrorKind::Refused)
    });
    let broker = crate::transport::MemoryBroker::new();
    let mq = crate::connect(broker.url()).await.unwrap();
    let _ = saga.start("bad", &1).await.unwrap();
    let _worker = saga.worker().concurrency(1).owned_by(&mq).start();
    tokio::time::sleep(MINUTE / 2).await;
    assert_eq!(mq.health().await.status, crate::health::HealthStatus::Degraded);
    let _ = saga.start("good", &1).await.unwrap();
    until(&saga, "good", SagaStatus::Completed).await;
    store.refuses_nothing();
    tokio::time::sleep(2 * MINUTE).await;
    assert_eq!(mq.health().await.status, crate::health::HealthStatus::Up);
}

// promise: SG-10
#[tokio::test(start_paused = true)]
async fn crashing_step_does_not_exhaust_other_instances() {
    let trace = Trace::default();
    let noting = trace.clone();
    let step = move |given: u32, step: StepContext| {
        noting.note(step.id());
        async move {
            match given {
                0 => std::future::pending().await,
                _ => tokio::time::sleep(SECOND).await,
            }
            Ok::<_, HandlerError>(given)
        }
    };
    let saga = Saga::durable("order", MemorySagaStore::new())
        .external_step("work", step, nothing)
        .timeout(10 * LEASE)
        .build()
        .unwrap();
    for n in 0..10_u32 {
        let _ = saga.start(&format!("o-{n}"), &n).await.unwrap();
    }
    for kills in 1..=6 {
        let worker = saga.worker().start();
        while trace.count("o-0") < kills {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        drop(worker);
        tokio::time::sleep(LEASE).await;
    }
    let _worker = saga.worker().start();
    for n in 1..10 {
        let instance = until(&saga, &format!("o-{n}"), SagaStatus::Completed).await;
        assert_eq!(instance.step("work").unwrap().attempts.crashed, 2, "o-{n}");
    }
    let killer = until(&saga, "o-0", SagaStatus::Compensated).await;
    assert_eq!(killer.step("work").unwrap().attempts.crashed, 6);
}

// promise: SG-14
#[tokio::test(start_paused = true)]
async fn other_steps_query_failure_does_not_block_worker() {
    let store = Spy::new();
    let trace = Trace::default();
    let saga = three_steps(store.clone(), &trace);
    store.refuses(|call, _, _| (call == "with_unknown_steps").then_some(ErrorKind::Decode));
    let _ = saga.start("o-1", &1).await.unwrap();
    let worker = saga.worker().start();
    until(&saga, "o-1", SagaStatus::Completed).await;
    assert_eq!(worker.state(), SagaWorkerState::Active);
}

// promise: SG-11
#[tokio::test(start_paused = true)]
async fn step_is_cancelled_when_lease_expires() {
    let store = Spy::new();
    let trace = Trace::default();
    let noting = trace.clone();
    let step = move |given: u32, _: StepContext| {
        let trace = noting.clone();
        async move {
            for second in 0..u32::MAX {
                trace.note(second.to_string());
                tokio::time::sleep(SECOND).await;
            }
            Ok::<_, HandlerError>(given)
        }
    };
    let saga = Saga::durable("order", store.clone())
        .external_step("pay", step, nothing)
        .timeout(10 * LEASE)
        .build()
        .unwrap();
    // Renewals hang until they time out.
    store.refuses(|call, _, _| (call == "renew").then_some(ErrorKind::Timeout));
    let _ = tokio::time::timeout(LEASE + LEASE / 2, saga.run("o-1", &1)).await;
    assert_eq!((trace.count("59"), trace.count("61")), (1, 0));
}

// promise: SG-16
#[tokio::test(start_paused = true)]
async fn pending_commit_is_awaited_and_step_runs_once() {
    let trace = Trace::default();
    let noting = trace.clone();
    let step = async move |given: u32, step: StepContext, (): &mut ()| {
        noting.note(format!("{} {given} #{}", step.step(), step.attempt()));
        anyhow::Ok(given + 1)
    };
    let saga = Saga::durable("order", Spy::new())
        .transactional_step("pay", step.clone())
        .transactional_step("ship", step)
        .build()
        .unwrap();
    assert_eq!(saga.run("o-1", &1).await.unwrap().output(), Some(&3));
    assert_eq!(trace.all(), ["pay 1 #1", "ship 2 #1"]);
}
