//! A caller drops `run`, as an HTTP server does when its client hangs up.

use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument as _;

use super::{network::Network, store::Down, *};

/// Takes three seconds. The first attempt at `ship` fails.
async fn call(given: u32, step: StepContext<Trace>) -> anyhow::Result<u32> {
    step.state().note(step.step());
    sleep(3 * SECOND).await;
    anyhow::ensure!(step.step() != "ship" || step.attempt() > 1, "the courier is busy");
    Ok(given)
}

fn order<S: SagaStore>(store: S, trace: &Trace) -> Numbers<S> {
    Saga::durable("order", store)
        .with_state(trace.clone())
        .external_step("charge", call, async |_, _| anyhow::Ok(()))
        .external_action("ship", call)
        .pivot()
        .build()
        .unwrap()
}

fn assert_healthy(instance: &SagaInstance, trace: &Trace) {
    assert_eq!(trace.all(), ["charge", "ship", "ship"]);
    assert!(instance.steps.iter().all(|step| step.attempts.crashed == 0), "{instance:?}");
}

// promise: SG-25
#[tokio::test(start_paused = true)]
async fn run_dropped_at_any_await_is_handed_over_without_crash() {
    for polls in 1.. {
        fastrand::seed(0);
        let network = Network::default();
        let trace = Trace::default();
        let saga = order(network.clone(), &trace);
        let began = Instant::now();
        let mut running = Box::pin(saga.run("o-1", &1));
        let mut left = polls;
        let has_finished = std::future::poll_fn(|cx| {
            let is_ready = running.as_mut().poll(cx).is_ready();
            left -= 1;
            if is_ready || left == 0 { is_ready.into() } else { std::task::Poll::Pending }
        });
        if has_finished.await {
            assert!(polls > 15, "the insert, the claim and each write take two polls");
            break;
        }
        drop(running);
        let _replicas = [(); 3].map(|()| order(network.clone(), &trace).worker().start());
        assert_healthy(&until(&saga, "o-1", SagaStatus::Completed).await, &trace);
        assert!(began.elapsed() < LEASE / 2, "after {polls} polls");
    }
}

// promise: SG-25
#[tokio::test(start_paused = true)]
async fn client_that_keeps_timing_out_gets_its_order() {
    let trace = Trace::default();
    let saga = order(MemorySagaStore::new(), &trace);
    while timeout(2 * SECOND, saga.run("o-1", &1)).await.is_err() {}
    assert_healthy(&saga.instances().find("o-1").await.unwrap().unwrap(), &trace);
}

// promise: SG-25
#[tokio::test(start_paused = true)]
async fn closing_worker_waits_for_only_attempt_of_dropped_run() {
    let trace = Trace::default();
    let saga = order(MemorySagaStore::new(), &trace);
    let worker = saga.worker().start();
    timeout(SECOND, saga.run("o-1", &1)).await.unwrap_err();
    worker.close().await.unwrap();
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert_eq!(instance.step("charge").unwrap().status, SagaStepStatus::Done);
    assert!(!instance.is_held);
    assert_eq!(trace.all(), ["charge"]);
}

#[tokio::test(start_paused = true)]
async fn error_of_dropped_run_is_logged_in_callers_span() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let store = Spy::new();
    let saga = order(store.clone(), &Trace::default());
    let request = saga.run("o-1", &1).instrument(tracing::info_span!("checkout_request"));
    timeout(SECOND, request).await.unwrap_err();
    store.is(Down::Yes);
    sleep(2 * LEASE).await;
    assert_eq!(
        log.lines_with(&["WARN", "checkout_request", "had dropped it", "order/o-1"]).len(),
        1
    );
}

// promise: SG-25
#[tokio::test(start_paused = true)]
async fn run_dropped_in_outage_creates_nothing_after_cancel() {
    let network = Network { waits: true, ..Network::default() };
    let trace = Trace::default();
    let saga = order(network.clone(), &trace);
    let _worker = saga.worker().start();
    network.fail_for(5 * SECOND);
    timeout(2 * SECOND, saga.run("o-1", &1)).await.unwrap_err();
    assert_eq!(saga.cancel(&mut (), "o-1", "too slow").await.unwrap(), CancelOutcome::NotFound);
    sleep(2 * LEASE).await;
    assert_eq!(trace.all(), [""; 0]);
    assert_eq!(saga.instances().find("o-1").await.unwrap(), None);
}

// promise: SG-25
#[tokio::test(start_paused = true)]
async fn run_dropped_during_insert_leaves_first_step_to_workers() {
    let trace = Trace::default();
    let saga = order(Network::default(), &trace);
    assert!(saga.run("o-1", &1).now_or_never().is_none());
    sleep(10 * SECOND).await;
    assert_eq!(trace.all(), [""; 0]);
    let _worker = saga.worker().start();
    assert_healthy(&until(&saga, "o-1", SagaStatus::Completed).await, &trace);
}

// promise: SG-25
#[tokio::test(start_paused = true)]
async fn closing_client_waits_for_step_of_awaited_run() {
    let mq = crate::connect(crate::testing::MemoryBroker::new().url()).await.unwrap();
    let trace = Trace::default();
    let saga = order(MemorySagaStore::new(), &trace);
    let _worker = saga.worker().owned_by(&mq).start();
    // An HTTP server's connection tasks outlive the server.
    let handle = saga.clone();
    let request = tokio::spawn(async move { handle.run("o-1", &1).await });
    sleep(SECOND).await;
    mq.close().await.unwrap();
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert_eq!(instance.step("charge").unwrap().status, SagaStepStatus::Done);
    assert!(!instance.is_held);
    assert!(!request.is_finished(), "the retry delay of `ship` does not delay the shutdown");
    assert!(request.await.unwrap().unwrap().is_complete());
}

#[tokio::test(start_paused = true)]
async fn later_runs_do_not_keep_worker_from_closing() {
    let saga = order(MemorySagaStore::new(), &Trace::default());
    let worker = saga.worker().start();
    tokio::spawn(async move {
        for id in 0..100 {
            let saga = saga.clone();
            tokio::spawn(async move { saga.run(&id.to_string(), &1).await });
            sleep(SECOND).await;
        }
    });
    sleep(2 * SECOND).await;
    timeout(7 * SECOND, worker.close()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn timeout_in_outage_warns_unless_start_came_first() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let network = Network { waits: true, ..Network::default() };
    let saga = order(network.clone(), &Trace::default());
    let _worker = saga.worker().start();
    network.fail_for(5 * SECOND);
    timeout(SECOND, saga.run("lost", &1)).await.unwrap_err();
    let _ = saga.start("kept", &1).await.unwrap();
    timeout(SECOND, saga.run("kept", &1)).await.unwrap_err();

    until(&saga, "kept", SagaStatus::Completed).await;
    assert_eq!(saga.instances().find("lost").await.unwrap(), None);
    assert_eq!(log.lines_with(&["WARN", "order/lost", "`start`"]).len(), 1);
    assert_eq!(log.lines_with(&["WARN", "order/kept"]), [""; 0]);
}
