//! Seeded histories of step failures, lost responses, store outages and crashes, compared with a
//! sequential reference.

use std::{collections::BTreeSet, ops::Range};

use tokio::{task::JoinSet, time::sleep};

use super::{network::Network, *};

const INSTANCES: u32 = 5;
const ATTEMPTS: u32 = 3;

/// The other system's answer to one call.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Answer {
    Done,
    Declined,
    Unavailable,
    /// The call takes effect, and returns an error in doubt.
    Lost,
    /// The call takes effect, and times out.
    Hangs,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    Step(usize),
    Undo(usize),
}

#[derive(Clone, Copy, Debug)]
struct Options {
    errors_in_doubt: bool,
    handles_doubt: bool,
}

/// The other system's records of one instance.
#[derive(Debug, Default)]
struct Ledger {
    calls: Vec<(Call, Answer)>,
    effects: BTreeSet<usize>,
    /// Each running call holds a clone.
    running: Arc<()>,
    has_overlap: bool,
    /// The `run` calls that gave up in an outage. Each may interrupt one attempt.
    failed_runs: u32,
}

type Ledgers = Arc<Mutex<Vec<Ledger>>>;

struct Scenario {
    processes: usize,
    /// In seconds.
    outage: Range<u32>,
    step_timeout: Duration,
    /// Whether processes crash and lose the responses to their claims.
    crashes: bool,
}

async fn answer(
    ledgers: Ledgers,
    id: u32,
    call: Call,
    timeout: Duration,
) -> Result<u32, HandlerError> {
    let failures = [Answer::Declined, Answer::Unavailable, Answer::Lost, Answer::Hangs];
    let answer = failures.get(fastrand::usize(..8)).copied().unwrap_or(Answer::Done);
    let _running = {
        let ledger = &mut ledgers.lock().unwrap()[id as usize];
        ledger.calls.push((call, answer));
        ledger.has_overlap |= Arc::strong_count(&ledger.running) > 1;
        match (answer, call) {
            (Answer::Declined | Answer::Unavailable, _) => {}
            (_, Call::Step(step)) => _ = ledger.effects.insert(step),
            (_, Call::Undo(step)) => _ = ledger.effects.remove(&step),
        }
        Arc::clone(&ledger.running)
    };
    sleep(timeout.mul_f64(0.9 * fastrand::f64())).await;
    match answer {
        Answer::Done => Ok(id),
        Answer::Declined => Err(HandlerError::fatal("402")),
        Answer::Unavailable => Err(HandlerError::transient("503")),
        Answer::Lost => Err(HandlerError::in_doubt("504")),
        Answer::Hangs => std::future::pending().await,
    }
}

/// One process's copy of the saga.
fn build(
    network: &Network,
    ledgers: &Ledgers,
    steps: &[Options],
    timeout: Duration,
) -> Numbers<Network> {
    let step = |index| {
        let ledgers = Arc::clone(ledgers);
        move |id, _| answer(Arc::clone(&ledgers), id, Call::Step(index), timeout)
    };
    let undo = |index| {
        let ledgers = Arc::clone(ledgers);
        move |id, _| {
            let call = answer(Arc::clone(&ledgers), id, Call::Undo(index), timeout);
            async { call.await.map(drop) }
        }
    };
    let mut saga = Saga::durable("order", network.clone()).step("0", step(0));
    for (index, options) in steps.iter().enumerate() {
        if index > 0 {
            saga = saga.step(index.to_string(), step(index));
        }
        // A retry without a delay keeps the lease.
        let retry = RetryPolicy::fixed(ATTEMPTS, fastrand::u32(..3) * SECOND);
        saga = saga.retry(retry.clone()).timeout(timeout).compensate_with(undo(index));
        saga = saga.compensation_retry(retry).compensation_timeout(timeout);
        if options.errors_in_doubt {
            saga = saga.errors_in_doubt();
        }
        if options.handles_doubt {
            saga = saga.when_in_doubt(undo(index));
        }
    }
    saga.build().unwrap()
}

/// The calls and final status of a saga that gets these answers and never loses its store.
fn reference(
    steps: &[Options],
    mut answers: impl Iterator<Item = Answer>,
) -> (Vec<Call>, SagaStatus) {
    let mut calls = Vec::new();
    // Fails with whether the call is in doubt.
    let mut try_call = |call, errors_in_doubt| {
        let mut in_doubt = false;
        for _ in 0..ATTEMPTS {
            calls.push(call);
            match answers.next().unwrap_or(Answer::Done) {
                Answer::Done => return Ok(()),
                Answer::Declined => break,
                Answer::Unavailable => in_doubt |= errors_in_doubt,
                Answer::Lost | Answer::Hangs => in_doubt = true,
            }
        }
        Err(in_doubt)
    };
    for (index, options) in steps.iter().enumerate() {
        let Err(in_doubt) = try_call(Call::Step(index), options.errors_in_doubt) else { continue };
        let mut is_unresolved = in_doubt && !options.handles_doubt;
        for step in (0..index + usize::from(in_doubt && options.handles_doubt)).rev() {
            is_unresolved |= try_call(Call::Undo(step), false).is_err();
        }
        return (
            calls,
            if is_unresolved { SagaStatus::Unresolved } else { SagaStatus::Compensated },
        );
    }
    (calls, SagaStatus::Completed)
}

/// The properties that hold even if a crash or takeover repeats a call.
fn assert_safe(instance: &SagaInstance, ledger: &Ledger, context: &str) {
    assert!(!ledger.has_overlap, "{context}");
    let position = |&(call, _): &(Call, Answer)| match call {
        Call::Step(step) => step,
        Call::Undo(step) => usize::MAX - step,
    };
    assert!(ledger.calls.iter().map(position).is_sorted(), "{context}");
    if instance.status == SagaStatus::Completed {
        assert_eq!(ledger.effects.len(), instance.steps.len(), "{context}");
        return;
    }
    let reported: BTreeSet<usize> =
        instance.unresolved().map(|step| step.name.parse().unwrap()).collect();
    assert!(ledger.effects.is_subset(&reported), "{context}");
    assert_eq!(instance.status == SagaStatus::Compensated, reported.is_empty(), "{context}");
}

/// Starts or runs an instance, and retries store errors as a message handler would.
async fn submit(saga: Numbers<Network>, ledgers: Ledgers, id: u32) {
    let (name, is_run) = (id.to_string(), fastrand::bool());
    loop {
        sleep(fastrand::u32(1..30) * SECOND).await;
        let result = match is_run {
            true => saga.run(&name, &id).await.map(drop),
            false => saga.start(&name, &id).await.map(drop),
        };
        if result.is_ok() {
            return;
        }
        ledgers.lock().unwrap()[id as usize].failed_runs += u32::from(is_run);
    }
}

async fn check(scenario: &Scenario, seed: u64) {
    fastrand::seed(seed);
    let options =
        |_| Options { errors_in_doubt: fastrand::bool(), handles_doubt: fastrand::bool() };
    let steps: Vec<Options> = (0..fastrand::u8(2..=4)).map(options).collect();
    let network = Network {
        waits: fastrand::bool(),
        lost_writes: 0.2,
        lost_claims: if scenario.crashes { 0.1 } else { 0.0 },
        ..Network::default()
    };
    let ledgers = Ledgers::new(Mutex::new((0..INSTANCES).map(|_| Ledger::default()).collect()));
    let start_process = || {
        let saga = build(&network, &ledgers, &steps, scenario.step_timeout);
        let worker = || saga.worker().concurrency(fastrand::usize(1..5)).poll(5 * SECOND).start();
        ([worker(), worker()], saga)
    };
    let mut processes: Vec<_> = (0..scenario.processes).map(|_| start_process()).collect();
    let pick = || fastrand::usize(..scenario.processes);
    let _callers: JoinSet<()> = (0..INSTANCES)
        .map(|id| submit(processes[pick()].1.clone(), Arc::clone(&ledgers), id))
        .collect();
    for _ in 0..4 {
        sleep(fastrand::u32(30..60) * SECOND).await;
        if scenario.crashes && fastrand::bool() {
            processes[pick()] = start_process();
        }
        let outage = fastrand::u32(scenario.outage.clone()) * SECOND;
        network.fail_for(outage);
        sleep(outage).await;
    }
    for id in 0..INSTANCES {
        let instance = finished(&network.store, id).await;
        let ledger = &ledgers.lock().unwrap()[id as usize];
        let context = format!("seed {seed}, {steps:?}\n{ledger:?}\n{instance:?}");
        let instance = instance.expect(&context);
        assert_safe(&instance, ledger, &context);
        if scenario.crashes {
            continue;
        }
        let crashed = |step: &SagaStep| step.attempts.crashed + step.compensation.crashed;
        let interrupted: u32 = instance.steps.iter().map(crashed).sum();
        assert!(interrupted <= ledger.failed_runs, "{context}");
        if interrupted == 0 {
            let (calls, answers): (Vec<_>, Vec<_>) = ledger.calls.iter().copied().unzip();
            assert_eq!(
                (calls, instance.status),
                reference(&steps, answers.into_iter()),
                "{context}"
            );
        }
    }
}

/// `None` if the instance has not finished after three hours.
async fn finished(store: &MemorySagaStore, id: u32) -> Option<SagaInstance> {
    for _ in 0..180 {
        match SagaInstances::of("order", store).find(&id.to_string()).await.unwrap() {
            Some(instance) if instance.status.is_over() => return Some(instance),
            _ => sleep(60 * SECOND).await,
        }
    }
    None
}

const LONG_OUTAGES: Scenario = Scenario {
    processes: 1,
    outage: 1..200,
    step_timeout: Duration::from_secs(30),
    crashes: false,
};
const REPLICAS: Scenario = Scenario {
    processes: 2,
    outage: 1..10,
    step_timeout: Duration::from_secs(100),
    crashes: false,
};
const CRASHES: Scenario = Scenario { processes: 3, outage: 1..200, crashes: true, ..REPLICAS };

// promise: SG-7, SG-8
#[tokio::test(start_paused = true)]
async fn long_outages_match_reference() {
    for seed in 0..40 {
        check(&LONG_OUTAGES, seed).await;
    }
}

// promise: SG-11
#[tokio::test(start_paused = true)]
async fn replicas_with_long_steps_match_reference() {
    for seed in 0..15 {
        check(&REPLICAS, seed).await;
    }
}

// promise: SG-5, SG-11
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn crashes_and_takeovers_leave_no_unreported_effect() {
    for seed in 0..15 {
        check(&CRASHES, seed).await;
    }
}

mod soak {
    use super::*;

    #[tokio::test(start_paused = true)]
    #[ignore = "soak"]
    async fn every_scenario_holds_for_more_seeds() {
        for seed in 100..300 {
            for scenario in [LONG_OUTAGES, REPLICAS, CRASHES] {
                check(&scenario, seed).await;
            }
        }
    }
}
