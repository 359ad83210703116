//! Injects a scenario's faults into running workers and servers.

use std::{ops::Range, time::Duration};

use anyhow::Result;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    fleet::Fleet,
    ledger::{self, Event, Line, Moment},
    role::Role,
    run_log::RunLog,
    scenario::Scenario,
    servers::{Restarts, Server, Servers},
    switch::Switch,
};

/// The uptime between two server faults, in milliseconds. RabbitMQ 3.10 persists a new quorum queue
/// half a second or more after declaring it, and an earlier kill loses the queue.
const UPTIME_MILLIS: Range<u64> = 1_500..3_500;
/// The downtime after a server fault, in milliseconds.
const DOWNTIME_MILLIS: Range<u64> = 0..500;
/// How long to wait for a batch in flight before killing a server anyway.
const BATCH_WAIT: Duration = Duration::from_secs(2);
const FRESH_CLAIM: Duration = Duration::from_millis(3);

/// How long a run that is past its length waits for the next of its untried faults.
const OVERTIME: Duration = Duration::from_secs(60);
/// The maximum number of workers killed at once.
const MAX_KILLS: usize = 2;
/// On average, one in this many rounds of kills also restarts a worker gracefully.
const DEPLOY_ONE_IN: u8 = 3;
/// Enough that an unordered relay lets a later record overtake one of them.
const MIN_REJECTIONS: usize = 10;
/// How often an ordered run must replace the active relay, and the active consumer.
const MIN_TAKEOVERS: usize = 2;
/// The interval between progress lines.
const PROGRESS: Duration = Duration::from_secs(5);

/// The server faults that a run injected, and the faults that it missed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Injected {
    /// The number of broker outages.
    pub(crate) broker: u32,
    pub(crate) database: u32,
    /// The planned faults that never happened.
    pub(crate) untried: Vec<String>,
}

/// The faults to inject.
#[derive(Clone, Copy)]
pub(crate) struct Faults {
    pub(crate) scenario: Scenario,
    /// The mean time between two kills.
    pub(crate) mean_pause: Duration,
    pub(crate) length: Duration,
    /// In an ordered run, the broker must reject some publishes, and victims also restart
    /// gracefully.
    pub(crate) is_ordered: bool,
}

/// The deadlines of the fault phase.
#[derive(Clone, Copy)]
struct Deadlines {
    /// The earliest end.
    earliest: Instant,
    /// The latest end, if some faults are still untried.
    latest: Instant,
}

impl Deadlines {
    fn continues(self, is_tried: bool) -> bool {
        Instant::now() < if is_tried { self.earliest } else { self.latest }
    }
}

/// Injects the scenario's faults for their length, or longer until each has happened.
///
/// # Errors
/// If a worker exits unexpectedly.
pub(crate) async fn attack(
    faults: Faults,
    fleet: &mut Fleet<'_>,
    servers: &mut Servers,
    run_log: &RunLog,
    random: &mut fastrand::Rng,
) -> Result<Injected> {
    let Faults { scenario, length, .. } = faults;
    let earliest = Instant::now() + length;
    let deadlines = Deadlines { earliest, latest: earliest + OVERTIME };
    let (broker, database) = (random.fork(), random.fork());
    let (untried, broker, database) = tokio::try_join!(
        kill(faults, fleet, run_log, random, deadlines),
        interrupt(scenario.restarts_broker(), &mut servers.broker, broker, run_log, deadlines),
        interrupt(
            scenario.restarts_database(),
            &mut servers.database,
            database,
            run_log,
            deadlines
        ),
    )?;
    let mut done = Injected { untried, ..Injected::default() };
    for (name, outages, count) in
        [("broker", broker, &mut done.broker), ("database", database, &mut done.database)]
    {
        *count = outages.count;
        if outages.count > 0 && !outages.in_a_batch {
            done.untried.push(format!("the {name} was not killed in the middle of a batch"));
        }
    }
    Ok(done)
}

/// Kills victims at random intervals and replaces each worker that exits. Returns the untried
/// faults.
async fn kill(
    Faults { scenario, mean_pause, is_ordered, .. }: Faults,
    fleet: &mut Fleet<'_>,
    run_log: &RunLog,
    random: &mut fastrand::Rng,
    mut deadlines: Deadlines,
) -> Result<Vec<String>> {
    let victims = scenario.victims();
    let mut next_progress = Instant::now() + PROGRESS;
    let untried_in = |fleet: &Fleet<'_>| match is_ordered {
        true => untried_in_order(victims, run_log),
        false => Ok(fleet.untried(victims)),
    };
    if is_ordered {
        Switch::Rejections.set(true, run_log)?;
    }
    let mut untried = untried_in(fleet)?;
    let mut committed = 0;
    while deadlines.continues(untried.is_empty()) {
        // Kills that outpace the takeovers stop all work, and leave no publish to reject. These
        // writers wait for the consumers, so a commit shows that work gets through.
        if is_ordered && Instant::now() > deadlines.earliest {
            committed = fleet.wait_for_commit(committed).await?;
        }
        sleep(mean_pause.mul_f64(0.5 + random.f64())).await;
        fleet.reap()?;
        if is_ordered
            && random.u8(..DEPLOY_ONE_IN) == 0
            && let Some(role) = random.choice(victims)
        {
            fleet.replace(*role, random.usize(1..=role.replicas()))?;
        }
        for _ in 0..random.usize(1..=MAX_KILLS) {
            fleet.kill_one(victims).await?;
        }
        if !untried.is_empty() {
            let left = untried_in(fleet)?;
            if left != untried {
                deadlines.latest = deadlines.latest.max(Instant::now() + OVERTIME);
            }
            untried = left;
        }
        if Instant::now() > next_progress {
            next_progress += PROGRESS;
            let left = deadlines.earliest.saturating_duration_since(Instant::now()).as_secs();
            eprintln!("{} processes have exited, {left} s to go", fleet.ended().len());
        }
    }
    if is_ordered {
        Switch::Rejections.set(false, run_log)?;
    }
    Ok(untried)
}

/// Lists the faults that an ordered run still lacks. Named points are not among them, because a
/// process on standby reaches none.
fn untried_in_order(victims: &[Role], run_log: &RunLog) -> Result<Vec<String>> {
    let (mut rejections, mut leaders, mut successors) = (0, 0, 0);
    for path in run_log.ledgers()? {
        let lines = ledger::read(&path)?;
        let count = |event: Event| lines.iter().filter(|line| line.event == event).count();
        rejections += count(Event::Redirected);
        leaders += usize::from(count(Event::Claimed) > 0);
        successors += usize::from(count(Event::Redelivered) > 0);
    }
    let needed = |role: Role| if victims.contains(&role) { MIN_TAKEOVERS } else { 0 };
    let faults = [
        (rejections, MIN_REJECTIONS, "publishes were rejected"),
        (leaders.saturating_sub(1), needed(Role::Relay), "relays took over"),
        (successors, needed(Role::Consumer), "consumers took over unacknowledged messages"),
    ];
    let lacking = faults.into_iter().filter(|(count, needed, _)| count < needed);
    Ok(lacking.map(|(count, needed, what)| format!("{count} of {needed} {what}")).collect())
}

/// The number of a server's outages, and whether one interrupted a batch.
#[derive(Clone, Copy, Default)]
struct Outages {
    count: u32,
    in_a_batch: bool,
}

/// Kills or stops a server repeatedly. It is killed until that has interrupted a batch, and then
/// half of the time.
async fn interrupt<S: Restarts>(
    enabled: bool,
    server: &mut Server<S>,
    mut random: fastrand::Rng,
    run_log: &RunLog,
    deadlines: Deadlines,
) -> Result<Outages> {
    let mut outages = Outages::default();
    let (true, Server::Own(server)) = (enabled, server) else { return Ok(outages) };
    let name = S::NAME;
    while deadlines.continues(outages.in_a_batch) {
        sleep(Duration::from_millis(random.u64(UPTIME_MILLIS))).await;
        if !outages.in_a_batch || random.bool() {
            let in_a_batch = timeout(BATCH_WAIT, batch_in_flight(run_log)).await.is_ok();
            server.kill();
            run_log.record(format_args!("kill -9 of the {name}, in a batch: {in_a_batch}"))?;
            outages.in_a_batch |= in_a_batch;
        } else {
            run_log.record(format_args!("shut down the {name}"))?;
            server.stop().await;
        }
        outages.count += 1;
        sleep(Duration::from_millis(random.u64(DOWNTIME_MILLIS))).await;
        server.restart().await;
        run_log.record(format_args!("the {name} is up"))?;
    }
    Ok(outages)
}

/// Waits until a relay has just claimed a batch and has not marked it yet.
async fn batch_in_flight(run_log: &RunLog) -> Result<()> {
    loop {
        let last = run_log.ledgers()?.into_iter().filter_map(|path| ledger::last(&path));
        // A consumer's claim lines have one id each.
        let is_fresh_batch = |line: Line| {
            line.event == Event::Claimed
                && line.ids.len() > 1
                && Moment::now().since(line.to) < FRESH_CLAIM
        };
        if last.into_iter().any(is_fresh_batch) {
            return Ok(());
        }
        sleep(Duration::from_millis(1)).await;
    }
}
