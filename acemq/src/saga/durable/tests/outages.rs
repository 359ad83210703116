//! Store outages that outlast the lease.

use tokio::time::sleep;

use super::{network::Network, *};

async fn decline(_: u32, _: StepContext) -> Result<u32, HandlerError> {
    sleep(SECOND).await;
    Err(HandlerError::fatal("the card was declined"))
}

/// A saga whose first attempt starts an outage, and whose second step fails cleanly.
fn checkout(network: &Network, trace: &Trace) -> Numbers<Network> {
    let failing = network.clone();
    let reserve = noted(trace);
    Saga::durable("order", network.clone())
        .external_step(
            "reserve",
            move |input, step: StepContext| {
                if step.attempt() == 1 {
                    failing.fail_for(3 * LEASE);
                }
                reserve(input, step)
            },
            nothing,
        )
        .external_step("pay", decline, nothing)
        .build()
        .unwrap()
}

async fn assert_compensated_without_crash(saga: &Numbers<Network>) {
    sleep(6 * LEASE).await;
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert_eq!(instance.status, SagaStatus::Compensated, "{instance:?}");
    for step in instance.steps {
        assert_eq!((step.attempts.begun, step.attempts.crashed), (1, 0), "{step:?}");
    }
}

fn seeded_network(seed: u64) -> Network {
    fastrand::seed(seed);
    Network { waits: seed.is_multiple_of(2), lost_writes: 0.3, ..Network::default() }
}

// promise: SG-7
#[tokio::test(start_paused = true)]
async fn long_outage_repeats_no_step_of_worker() {
    for seed in 0..16 {
        let trace = Trace::default();
        let saga = checkout(&seeded_network(seed), &trace);
        let _ = saga.start("o-1", &1).await.unwrap();
        let worker = saga.worker().start();
        assert_compensated_without_crash(&saga).await;
        assert_eq!(trace.all(), ["reserve 1 #1"]);
        let SagaWorkerCounters { compensated, lost, failed, .. } = worker.counters();
        assert_eq!((compensated, lost, failed), (1, 0, 0));
        assert_eq!(worker.state(), SagaWorkerState::Active);
    }
}

// promise: SG-7
#[tokio::test(start_paused = true)]
async fn worker_repeats_unsaved_step_of_run_that_gave_up() {
    let trace = Trace::default();
    let saga = checkout(&seeded_network(0), &trace);
    assert_eq!(saga.run("o-1", &1).await.unwrap_err().kind(), ErrorKind::Store);
    let _worker = saga.worker().start();
    sleep(6 * LEASE).await;
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert_eq!((instance.status, instance.steps[0].attempts.crashed), (SagaStatus::Compensated, 1));
    assert_eq!(trace.all(), ["reserve 1 #1", "reserve 1 #2"]);
}

// promise: SG-11
#[tokio::test(start_paused = true)]
async fn claim_by_another_process_discards_unsaved_outcome() {
    for is_run in [false, true] {
        let network = Network::default();
        let trace = Trace::default();
        let saga = checkout(&network, &trace);
        let _worker = saga.worker().start();
        if is_run {
            saga.run("o-1", &1).await.unwrap_err();
        } else {
            let _ = saga.start("o-1", &1).await.unwrap();
        }
        sleep(LEASE + 10 * SECOND).await;
        // The other process crashes, and its attempt must be counted.
        network
            .store
            .claim("order/o-1", &saga.engine.newest.fingerprint, SECOND)
            .await
            .unwrap()
            .unwrap();
        sleep(3 * LEASE).await;
        assert_eq!(trace.all(), ["reserve 1 #1", "reserve 1 #3"]);
    }
}

// promise: SG-16
#[tokio::test(start_paused = true)]
async fn long_outage_is_no_crash_of_transactional_step() {
    for seed in 0..16 {
        let network = seeded_network(seed);
        let failing = network.clone();
        let once = Arc::new(std::sync::Once::new());
        let saga = Saga::durable("order", network)
            .transactional_step("reserve", async move |input: u32, _: StepContext, (): &mut ()| {
                once.call_once(|| failing.fail_for(3 * LEASE));
                anyhow::Ok(input)
            })
            .external_step("pay", decline, nothing)
            .build()
            .unwrap();
        let _ = saga.start("o-1", &1).await.unwrap();
        let _worker = saga.worker().start();
        assert_compensated_without_crash(&saga).await;
    }
}

// promise: SG-7
#[tokio::test(start_paused = true)]
async fn slow_claim_shortens_neither_lease_nor_deadline() {
    let network = Network { waits: true, ..Network::default() };
    let saga = Saga::durable("order", network.clone()).lease(5 * SECOND).deadline(10 * SECOND);
    let saga = saga.external_step("pay", decline, nothing).build().unwrap();
    network.fail_for(20 * SECOND);
    let result = saga.run("o-1", &1).await.unwrap();
    assert_eq!(result.failure().unwrap().reason(), "the card was declined");
    assert_compensated_without_crash(&saga).await;
}
