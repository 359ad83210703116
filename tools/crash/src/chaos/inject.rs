//! Carries out plans, and says which faults there were.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    deploy,
    plan::{Fault, Plan, Step},
};
use crate::{diary::Diary, fleet::Fleet, role::Role};

/// How often the workers are looked after.
const LOOK: Duration = Duration::from_millis(100);
/// How far a clock is set off, in seconds: beyond a lease, and beyond the retention of keys.
const SHIFTS: [i32; 6] = [-172_800, -3_600, -90, 90, 3_600, 172_800];

/// One fault after the other; `suffer` returns when the server is well again.
pub(super) async fn into_server(
    mut plan: Plan,
    diary: &Diary,
    mut suffer: impl AsyncFnMut(Step) -> Result<String>,
) -> Result<Vec<Fault>> {
    let (started, mut done) = (Instant::now(), Vec::new());
    while let Some(step) = plan.next(started.elapsed()) {
        sleep(step.after).await;
        let name = step.fault.name();
        eprintln!("{:5} s  {name} for {:.1?}", started.elapsed().as_secs(), step.lasts);
        diary.note(format_args!("{name} for {:.1?}", step.lasts))?;
        let victim = suffer(step).await.with_context(|| name.clone())?;
        diary.note(format_args!("{name} of {victim} is over"))?;
        done.push(step.fault);
    }
    Ok(done)
}

/// Keeps the crews whole beyond its own plan, until the servers' plans are done as well.
pub(super) async fn into_workers(
    mut plan: Plan,
    fleet: &mut Fleet<'_>,
    servers_are_done: &CancellationToken,
) -> Result<Vec<Fault>> {
    let (started, mut done) = (Instant::now(), Vec::new());
    while let Some(step) = plan.next(started.elapsed()) {
        tend(fleet, step.after).await?;
        let mut random = fastrand::Rng::with_seed(step.seed);
        let mut roles = [&Role::CORE[..], &Role::SHOP[..]].concat();
        roles.retain(|role| step.fault != Fault::ClockShift || !role.needs_true_clock());
        let role = roles[random.usize(..roles.len())];
        let place = random.usize(1..=role.crew());
        match step.fault {
            Fault::WorkerKill => fleet.kill_at(role, place).await?,
            Fault::WorkerPause => fleet.pause(role, place, step.lasts)?,
            Fault::WorkerDeploy => deploy::roll(fleet, &[role]).await?,
            Fault::ClockShift => {
                fleet.shift_clock(role, place, SHIFTS[random.usize(..SHIFTS.len())])?
            }
            other => bail!("{} is no fault of a worker", other.name()),
        }
        done.push(step.fault);
    }
    while fleet.has_paused()
        || !servers_are_done.is_cancelled()
        || started.elapsed() < plan.length()
    {
        tend(fleet, LOOK).await?;
    }
    Ok(done)
}

/// For that long, replaces workers that die at their points and resumes those whose pause is over.
pub(super) async fn tend(fleet: &mut Fleet<'_>, length: Duration) -> Result<()> {
    let end = Instant::now() + length;
    while Instant::now() < end {
        sleep(LOOK).await;
        fleet.reap()?;
    }
    Ok(())
}
