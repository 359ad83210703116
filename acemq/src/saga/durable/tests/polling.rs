//! When a worker calls its store, and which instances it runs alone.

use tokio::time::{Instant, sleep};

use super::{store::Down, *};

/// One step, which sleeps for its input in seconds.
fn sleeper(store: &Spy, trace: &Trace, max_crashes: u32) -> Numbers<Spy> {
    let trace = trace.clone();
    Saga::durable("order", store.clone())
        .max_crashes(max_crashes)
        .external_step(
            "work",
            move |seconds: u32, step: StepContext| {
                trace.note(step.id());
                async move {
                    sleep(seconds * SECOND).await;
                    Ok::<_, HandlerError>(seconds)
                }
            },
            nothing,
        )
        .build()
        .unwrap()
}

/// Starts a worker on "busy", which takes ten seconds, and on "crashed".
async fn start_after_crashes(saga: &Numbers<Spy>, crashes: u32) -> SagaWorker {
    let _ = saga.start("busy", &10).await.unwrap();
    let _ = saga.start("crashed", &0).await.unwrap();
    let store = &saga.engine.store;
    let steps = &saga.engine.newest.fingerprint;
    for _ in 0..crashes {
        store.claim("order/crashed", steps, Duration::ZERO).await.unwrap().unwrap();
    }
    let worker = saga.worker().start();
    sleep(SECOND).await;
    worker
}

#[tokio::test(start_paused = true)]
async fn idle_worker_calls_store_at_its_intervals() {
    fastrand::seed(1);
    let store = Spy::new();
    let calls = Trace::default();
    let polls = Arc::new(Mutex::new(Vec::new()));
    let noting = calls.clone();
    let polled = Arc::clone(&polls);
    store.refuses(move |call, _, _| {
        noting.note(call);
        if call == "claim_due" {
            polled.lock().unwrap().push(Instant::now());
        }
        None
    });
    let _worker = three_steps(store, &Trace::default()).worker().start();
    sleep(69 * SECOND).await;
    assert_eq!((calls.count("check"), calls.count("with_unknown_steps")), (2, 7));
    for pair in polls.lock().unwrap().windows(2) {
        let pause = pair[1] - pair[0];
        assert!((900..=1_000).contains(&pause.as_millis()), "{pause:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn start_wakes_idle_worker_and_full_worker_claims_nothing() {
    let store = Spy::new();
    let trace = Trace::default();
    let saga = sleeper(&store, &trace, 5);
    let _worker = saga.worker().concurrency(1).poll(5 * SECOND).start();
    sleep(SECOND).await;
    let _ = saga.start("o-1", &20).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(trace.all(), ["o-1"]);

    let claims = store.count_calls("claim_due");
    let _ = saga.start("o-2", &0).await.unwrap();
    sleep(15 * SECOND).await;
    assert_eq!(store.count_calls("claim_due"), claims);
}

#[tokio::test(start_paused = true)]
async fn stranded_instance_is_logged_once() {
    let store = Spy::new();
    let trace = Trace::default();
    let _ = three_steps(store.clone(), &trace).start("o-old", &1).await.unwrap();
    let (log, _guard) = testkit::logs::of_this_thread();
    let _worker = sleeper(&store, &trace, 5).worker().start();
    sleep(LEASE).await;
    assert_eq!(log.lines_with(&["WARN", "o-old"]).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_suspect_with_attempts_left_waits_to_run_alone() {
    for (crashes, max_crashes, waits) in
        [(0, 0, false), (1, 5, false), (2, 5, true), (1, 1, true), (3, 2, false)]
    {
        let saga = sleeper(&Spy::new(), &Trace::default(), max_crashes);
        let _worker = start_after_crashes(&saga, crashes).await;
        let status = async || saga.instances().find("crashed").await.unwrap().unwrap().status;
        assert_eq!(status().await.is_over(), !waits, "{crashes} of {max_crashes}");
        sleep(10 * SECOND).await;
        assert!(status().await.is_over(), "{crashes} of {max_crashes}");
    }
}

#[tokio::test(start_paused = true)]
async fn close_releases_waiting_suspect_without_attempt() {
    let trace = Trace::default();
    let saga = sleeper(&Spy::new(), &trace, 5);
    start_after_crashes(&saga, 2).await.close().await.unwrap();
    assert_eq!(trace.all(), ["busy"]);
    let instance = saga.instances().find("crashed").await.unwrap().unwrap();
    let attempts = &instance.step("work").unwrap().attempts;
    assert_eq!((instance.is_held, attempts.is_under_way, attempts.crashed), (false, false, 2));
}

#[tokio::test(start_paused = true)]
async fn closing_worker_starts_no_attempt_of_suspect_with_free_slots() {
    // The slots and the shutdown are ready together, and `select!` picks one at random.
    for _ in 0..20 {
        let store = Spy::new();
        let saga = sleeper(&store, &Trace::default(), 5);
        // The suspect's first checkpoint outlasts "busy".
        store.is(Down::Disconnected(15 * SECOND));
        start_after_crashes(&saga, 2).await.close().await.unwrap();
        let instance = saga.instances().find("crashed").await.unwrap().unwrap();
        let attempts = &instance.step("work").unwrap().attempts;
        assert_eq!((instance.is_held, attempts.is_under_way, attempts.begun), (false, false, 2));
    }
}
