//! Seeded histories of step failures, lost responses, store outages, crashes, cancellations and
//! dropped runs, compared with a sequential reference. A saga may have a pivot, a hook and a wait.

use std::{collections::BTreeSet, ops::Range};

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{network::Network, *};

const INSTANCES: u32 = 5;
const ATTEMPTS: u32 = 3;
const WAIT: Duration = Duration::from_secs(120);

/// The other system's answer to one call.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Answer {
    Done,
    Declined,
    /// It is declined, and no earlier call took effect.
    RuledOut,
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
    /// Whether a compensation replaces the undo of the completed step.
    has_compensation: bool,
}

/// The shape of a saga.
#[derive(Debug)]
struct Plan {
    steps: Vec<Options>,
    pivot: Option<usize>,
    /// The step that a wait follows.
    wait_after: Option<usize>,
    has_hook: bool,
}

impl Plan {
    fn random() -> Self {
        let options = |_| Options { has_compensation: fastrand::bool() };
        let count = fastrand::usize(2..=4);
        let some_step = || fastrand::bool().then(|| fastrand::usize(..count));
        Self {
            steps: (0..count).map(options).collect(),
            pivot: some_step(),
            wait_after: some_step(),
            has_hook: fastrand::bool(),
        }
    }

    fn can_undo(&self, step: usize) -> bool {
        self.pivot.is_none_or(|pivot| step < pivot)
    }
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
    /// The dropped `run` calls. They too give up in an outage that outlasts the lease.
    dropped_runs: u32,
    /// Whether the event of the wait has arrived in time.
    has_event: bool,
    is_cancelled: bool,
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
    let mut answer = failures.get(fastrand::usize(..8)).copied().unwrap_or(Answer::Done);
    let _running = {
        let ledger = &mut ledgers.lock().unwrap()[id as usize];
        let has_no_effect = matches!(call, Call::Step(step) if !ledger.effects.contains(&step));
        if answer == Answer::Declined && has_no_effect && fastrand::bool() {
            answer = Answer::RuledOut;
        }
        ledger.calls.push((call, answer));
        ledger.has_overlap |= Arc::strong_count(&ledger.running) > 1;
        match (answer, call) {
            (Answer::Declined | Answer::RuledOut | Answer::Unavailable, _) => {}
            (_, Call::Step(step)) => _ = ledger.effects.insert(step),
            (_, Call::Undo(step)) => _ = ledger.effects.remove(&step),
        }
        Arc::clone(&ledger.running)
    };
    sleep(timeout.mul_f64(0.9 * fastrand::f64())).await;
    match answer {
        Answer::Done => Ok(id),
        Answer::Declined => Err(HandlerError::fatal("402")),
        Answer::RuledOut => Err(crate::ruled_out("422").into()),
        Answer::Unavailable => Err(HandlerError::transient("503")),
        Answer::Lost => Err(crate::in_doubt("504").into()),
        Answer::Hangs => std::future::pending().await,
    }
}

/// One process's copy of the saga.
fn build(network: &Network, ledgers: &Ledgers, plan: &Plan, timeout: Duration) -> Numbers<Network> {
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
    let mut builder = Saga::durable("order", network.clone());
    if plan.has_hook {
        builder = builder.on_failure(async |_: SagaFailure<u32>, _: StepContext, (): &mut ()| {
            sleep(fastrand::u32(..20) * SECOND).await;
            anyhow::ensure!(fastrand::u8(..4) > 0, "503");
            Ok(())
        });
    }
    let mut saga = match plan.can_undo(0) {
        true => builder.external_step("0", step(0), undo(0)),
        false => builder.external_action("0", step(0)),
    };
    for (index, options) in plan.steps.iter().enumerate() {
        if index > 0 {
            saga = match plan.can_undo(index) {
                true => saga.external_step(index.to_string(), step(index), undo(index)),
                false => saga.external_action(index.to_string(), step(index)),
            };
        }
        // A retry without a delay keeps the lease.
        let retry = RetryPolicy::fixed(ATTEMPTS, fastrand::u32(..3) * SECOND);
        saga = saga.retry(retry.clone()).timeout(timeout);
        saga = saga.compensation_retry(retry).compensation_timeout(timeout);
        if plan.can_undo(index) && options.has_compensation {
            saga = saga.external_compensation(undo(index));
        }
        if plan.pivot == Some(index) {
            saga = saga.pivot();
        }
        if plan.wait_after == Some(index) {
            let ledgers = Arc::clone(ledgers);
            saga =
                saga.wait_until("wait", WAIT, async move |id: u32, _: StepContext, (): &mut ()| {
                    let has_event = ledgers.lock().unwrap()[id as usize].has_event;
                    sleep(fastrand::u32(..20) * SECOND).await;
                    anyhow::Ok(has_event.then_some(id))
                });
        }
    }
    saga.build().unwrap()
}

/// The calls and final status of a saga that gets the ledger's answers and never loses its store. A
/// halted one is `Running`.
fn reference(plan: &Plan, ledger: &Ledger) -> (Vec<Call>, SagaStatus) {
    let mut answers = ledger.calls.iter().map(|&(_, answer)| answer);
    let mut calls = Vec::new();
    // Fails with whether the call is in doubt.
    let mut try_call = |call| {
        let mut in_doubt = false;
        for _ in 0..ATTEMPTS {
            calls.push(call);
            match answers.next().unwrap_or(Answer::Done) {
                Answer::Done => return Ok(()),
                Answer::RuledOut if plan.pivot.map(Call::Step) == Some(call) => return Err(false),
                Answer::Declined | Answer::RuledOut => break,
                Answer::Unavailable | Answer::Lost | Answer::Hangs => in_doubt = true,
            }
        }
        Err(in_doubt)
    };
    for index in 0..plan.steps.len() {
        let (done, in_doubt) = match try_call(Call::Step(index)) {
            Err(in_doubt) => (index, in_doubt),
            Ok(()) if plan.wait_after == Some(index) && !ledger.has_event => (index + 1, false),
            Ok(()) => continue,
        };
        if !(0..done + usize::from(in_doubt)).all(|step| plan.can_undo(step)) {
            return (calls, SagaStatus::Running);
        }
        let mut is_unresolved = false;
        for step in (0..done + usize::from(in_doubt)).rev() {
            is_unresolved |= try_call(Call::Undo(step)).is_err();
        }
        return (
            calls,
            if is_unresolved { SagaStatus::Unresolved } else { SagaStatus::Compensated },
        );
    }
    (calls, SagaStatus::Completed)
}

/// The properties that hold even if a crash or takeover repeats a call.
fn assert_safe(plan: &Plan, instance: &SagaInstance, ledger: &Ledger, context: &str) {
    assert!(!ledger.has_overlap, "{context}");
    let position = |&(call, _): &(Call, Answer)| match call {
        Call::Step(step) => step,
        Call::Undo(step) => usize::MAX - step,
    };
    assert!(ledger.calls.iter().map(position).is_sorted(), "{context}");
    if instance.failure().is_none() {
        assert!(!ledger.is_cancelled, "{context}");
        assert!(ledger.calls.iter().all(|(call, _)| matches!(call, Call::Step(_))), "{context}");
        if let Some(halted_at) = instance.current_step() {
            let is_in_doubt = halted_at.is_pivot && halted_at.is_in_doubt;
            assert!(is_in_doubt || instance.is_past_pivot(), "{context}");
        } else {
            assert_eq!(ledger.effects.len(), plan.steps.len(), "{context}");
        }
        return;
    }
    assert!(ledger.effects.iter().all(|&step| plan.can_undo(step)), "{context}");
    let reported: BTreeSet<usize> =
        instance.unresolved().map(|step| step.name.parse().unwrap()).collect();
    assert!(ledger.effects.is_subset(&reported), "{context}");
    assert_eq!(instance.status == SagaStatus::Compensated, reported.is_empty(), "{context}");
}

/// Starts or runs an instance, and retries store errors as a message handler would. Half of the runs
/// have a caller that soon hangs up and tries again.
async fn submit(saga: Numbers<Network>, ledgers: Ledgers, id: u32) {
    let name = id.to_string();
    let is_run = fastrand::bool();
    loop {
        sleep(fastrand::u32(1..30) * SECOND).await;
        let hang_up_after = match fastrand::bool() {
            true => Duration::from_millis(1 << fastrand::u32(6..18)),
            false => Duration::from_hours(24),
        };
        let result = match is_run {
            true => timeout(hang_up_after, saga.run(&name, &id)).await.map(|run| run.map(drop)),
            false => Ok(saga.start(&name, &id).await.map(drop)),
        };
        let ledger = &mut ledgers.lock().unwrap()[id as usize];
        match result {
            Ok(Err(error)) if error.kind() != ErrorKind::Halted => {
                ledger.failed_runs += u32::from(is_run)
            }
            Ok(_) => return,
            Err(_elapsed) => ledger.dropped_runs += 1,
        }
    }
}

/// May cancel an instance, and may send the event of its wait.
async fn interfere(saga: Numbers<Network>, ledgers: Ledgers, id: u32, has_wait: bool) {
    let name = id.to_string();
    sleep(WAIT.mul_f64(fastrand::f64())).await;
    if fastrand::u8(..4) == 0 {
        match saga.cancel(&mut (), &name, "").await {
            Ok(CancelOutcome::Accepted) => ledgers.lock().unwrap()[id as usize].is_cancelled = true,
            Ok(_) => {}
            Err(error) => assert_eq!(error.kind(), ErrorKind::InDoubt),
        }
    }
    sleep(WAIT.mul_f64(3.0 * fastrand::f64())).await;
    if has_wait && fastrand::u8(..4) > 0 {
        let outcome = saga.notify(&mut (), &name, "wait").await.unwrap();
        ledgers.lock().unwrap()[id as usize].has_event = outcome != NotifyOutcome::TooLate;
    }
}

/// The hook is the only transaction of a failed instance.
fn hook_commits(network: &Network, id: u32) -> usize {
    let commits = network.commits.lock().unwrap();
    let own = commits.iter().filter(|(key, _)| *key == format!("order/{id}"));
    own.filter(|(_, status)| !matches!(status, SagaStatus::Running | SagaStatus::Completed)).count()
}

async fn check(scenario: &Scenario, seed: u64) {
    fastrand::seed(seed);
    let plan = Plan::random();
    let network = Network {
        waits: fastrand::bool(),
        lost_writes: 0.2,
        lost_claims: if scenario.crashes { 0.1 } else { 0.0 },
        ..Network::default()
    };
    let ledgers = Ledgers::new(Mutex::new((0..INSTANCES).map(|_| Ledger::default()).collect()));
    let start_process = || {
        let saga = build(&network, &ledgers, &plan, scenario.step_timeout);
        let worker = || saga.worker().concurrency(fastrand::usize(1..5)).poll(5 * SECOND).start();
        ([worker(), worker()], saga)
    };
    let mut processes: Vec<_> = (0..scenario.processes).map(|_| start_process()).collect();
    let pick = || fastrand::usize(..scenario.processes);
    let _callers: JoinSet<()> = (0..INSTANCES)
        .map(|id| submit(processes[pick()].1.clone(), Arc::clone(&ledgers), id))
        .collect();
    let has_wait = plan.wait_after.is_some();
    let customers: JoinSet<()> = (0..INSTANCES)
        .map(|id| interfere(processes[pick()].1.clone(), Arc::clone(&ledgers), id, has_wait))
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
    customers.join_all().await;
    for id in 0..INSTANCES {
        let instance = finished(&network.store, id).await;
        let ledger = &ledgers.lock().unwrap()[id as usize];
        let context = format!("seed {seed}, {plan:?}\n{ledger:?}\n{instance:?}");
        let instance = instance.expect(&context);
        assert_safe(&plan, &instance, ledger, &context);
        let needs_hook = plan.has_hook && instance.failure().is_some();
        assert_eq!(hook_commits(&network, id), usize::from(needs_hook), "{context}");
        if scenario.crashes {
            continue;
        }
        let crashed = |step: &SagaStep| step.attempts.crashed + step.compensation.crashed;
        let interrupted: u32 = instance.steps.iter().map(crashed).sum();
        let outlasts_lease = scenario.outage.end * SECOND > LEASE;
        let given_up = ledger.failed_runs + if outlasts_lease { ledger.dropped_runs } else { 0 };
        assert!(interrupted <= given_up, "{context}");
        if interrupted == 0 && !ledger.is_cancelled {
            let calls = ledger.calls.iter().map(|&(call, _)| call).collect();
            assert_eq!((calls, instance.status), reference(&plan, ledger), "{context}");
        }
    }
}

/// `None` if the instance has neither finished nor halted after three hours.
async fn finished(store: &MemorySagaStore, id: u32) -> Option<SagaInstance> {
    for _ in 0..180 {
        match SagaInstances::of("order", store).find(&id.to_string()).await.unwrap() {
            Some(instance) if instance.status.is_over() || instance.is_halted => {
                return Some(instance);
            }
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

// promise: SG-7, SG-8, SG-19, SG-21, SG-22
#[tokio::test(start_paused = true)]
async fn long_outages_match_reference() {
    for seed in 0..40 {
        check(&LONG_OUTAGES, seed).await;
    }
}

// promise: SG-11, SG-25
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

#[cfg(feature = "_all-tests")]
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
