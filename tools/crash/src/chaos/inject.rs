//! Executes fault plans and returns the faults that were injected.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    deploy,
    plan::{Fault, Plan, Step},
};
use crate::{fleet::Fleet, role::Role, run_log::RunLog};

/// The interval between checks for exited or paused workers.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Clock offsets in seconds, large enough to exceed a lease and the key retention.
const SHIFTS: [i32; 6] = [-172_800, -3_600, -90, 90, 3_600, 172_800];

/// Injects one fault at a time. `inject` returns once the server has recovered.
pub(super) async fn into_server(
    mut plan: Plan,
    run_log: &RunLog,
    mut inject: impl AsyncFnMut(Step) -> Result<String>,
) -> Result<Vec<Fault>> {
    let (started, mut done) = (Instant::now(), Vec::new());
    while let Some(step) = plan.next(started.elapsed()) {
        sleep(step.after).await;
        let name = step.fault.name();
        eprintln!("{:5} s  {name} for {:.1?}", started.elapsed().as_secs(), step.lasts);
        run_log.record(format_args!("{name} for {:.1?}", step.lasts))?;
        let victim = inject(step).await.with_context(|| name.clone())?;
        run_log.record(format_args!("{name} of {victim} is over"))?;
        done.push(step.fault);
    }
    Ok(done)
}

/// After its own plan, keeps replacing workers until the servers' plans are done too.
pub(super) async fn into_workers(
    mut plan: Plan,
    fleet: &mut Fleet<'_>,
    servers_are_done: &CancellationToken,
) -> Result<Vec<Fault>> {
    let (started, mut done) = (Instant::now(), Vec::new());
    while let Some(step) = plan.next(started.elapsed()) {
        supervise(fleet, step.after).await?;
        let mut random = fastrand::Rng::with_seed(step.seed);
        let mut roles = [&Role::CORE[..], &Role::SHOP[..]].concat();
        roles.retain(|role| step.fault != Fault::ClockShift || !role.needs_true_clock());
        let role = roles[random.usize(..roles.len())];
        let slot = random.usize(1..=role.replicas());
        match step.fault {
            Fault::WorkerKill => fleet.kill_at(role, slot).await?,
            Fault::WorkerPause => fleet.pause(role, slot, step.lasts)?,
            Fault::WorkerDeploy => deploy::roll(fleet, &[role]).await?,
            Fault::ClockShift => {
                fleet.shift_clock(role, slot, SHIFTS[random.usize(..SHIFTS.len())])?
            }
            other => bail!("{} is no fault of a worker", other.name()),
        }
        done.push(step.fault);
    }
    while fleet.has_paused()
        || !servers_are_done.is_cancelled()
        || started.elapsed() < plan.length()
    {
        supervise(fleet, POLL_INTERVAL).await?;
    }
    Ok(done)
}

/// For `length`, replaces workers that abort at their crash points and resumes those whose pause
/// has ended.
pub(super) async fn supervise(fleet: &mut Fleet<'_>, length: Duration) -> Result<()> {
    let end = Instant::now() + length;
    while Instant::now() < end {
        sleep(POLL_INTERVAL).await;
        fleet.reap()?;
    }
    Ok(())
}
