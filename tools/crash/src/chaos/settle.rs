//! The fault-free phases at the start and end of a chaos run.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum as _;
use tokio::time::Instant;

use super::{evidence::Evidence, inject::supervise, rules};
use crate::{
    fleet::Fleet,
    names::Names,
    observer::Observer,
    role::Role,
    run_log::RunLog,
    settle::{undecided, unfinished},
    shop::{Shop, routes},
    tables::{Table, Tables},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the backlog may fail to shrink before it counts as stuck. RabbitMQ retries
/// dead-lettering from a quorum delay queue after three minutes, and the library's longest backoff
/// is one.
const STALL_TIMEOUT: Duration = Duration::from_secs(240);

/// Waits until an order has completed each route, so that faults hit a busy system.
pub(super) async fn warm_up(fleet: &mut Fleet<'_>, shop: &Shop) -> Result<()> {
    const IS_WARM: &str = "SELECT count(DISTINCT effect) = 4 FROM journal \
        WHERE effect IN ('Posted', 'Captured', 'Shipped', 'Reminded')";
    let end = Instant::now() + STALL_TIMEOUT;
    while !sqlx::query_scalar::<_, bool>(IS_WARM).fetch_one(&shop.pool).await? {
        ensure!(Instant::now() < end, "no order gets through, even without faults");
        supervise(fleet, POLL_INTERVAL).await?;
    }
    Ok(())
}

/// The system as the driver sees it.
pub(super) struct System<'a> {
    pub(super) tables: &'a dyn Tables,
    pub(super) shop: &'a Shop,
    pub(super) observer: &'a Observer,
    pub(super) names: &'a Names,
}

impl System<'_> {
    /// Stops the writers and lets the surviving workers finish. Fresh workers would hide one that
    /// has not recovered. Returns the failures to settle.
    pub(super) async fn settle(
        &self,
        fleet: &mut Fleet<'_>,
        run_log: &RunLog,
    ) -> Result<Vec<String>> {
        run_log.record("settle")?;
        fleet.kill_all(Role::Writer).await?;
        self.tables.decide(&undecided(fleet, run_log)?).await?;
        let roles = || Role::value_variants().iter().copied().filter(|role| *role != Role::Writer);
        let mut undone = Vec::new();
        loop {
            let left = self.drain(fleet, run_log).await?;
            undone.extend(
                (left > 0).then(|| format!("{left} things stood still for {STALL_TIMEOUT:?}")),
            );
            for role in roles() {
                // The history is still checked.
                undone.extend(fleet.close(role).await.err().map(|error| format!("{error:#}")));
            }
            // Unacknowledged messages become visible only after their consumer closes.
            if !undone.is_empty() || self.left().await? == 0 {
                return Ok(undone);
            }
            roles().try_for_each(|role| fleet.start_undisturbed(role))?;
        }
    }

    /// Waits until the backlog is empty or stuck, and returns its size.
    async fn drain(&self, fleet: &mut Fleet<'_>, run_log: &RunLog) -> Result<usize> {
        let (mut least, mut shrunk) = (usize::MAX, Instant::now());
        let mut pause = POLL_INTERVAL;
        loop {
            supervise(fleet, pause).await?;
            let looking = Instant::now();
            let left = self.left().await?;
            // Reading a long journal must not starve the workers of CPU time.
            pause = POLL_INTERVAL.max(2 * looking.elapsed());
            if left < least {
                (least, shrunk) = (left, Instant::now());
                run_log.record(format_args!("{left} things are left"))?;
            }
            if left == 0 || shrunk.elapsed() > STALL_TIMEOUT {
                return Ok(left);
            }
        }
    }

    /// Counts the outstanding effects, records and messages.
    async fn left(&self) -> Result<usize> {
        let orders = self.tables.rows(Table::Orders).await?.into_iter().flatten().collect();
        let evidence = Evidence::of_database(self.shop).await?;
        let mut left = rules::missing(&orders, &evidence).len()
            + evidence.unpublished.len()
            + self.tables.backlog().await?
            + unfinished(self.tables, self.observer, self.names).await?;
        for queue in routes::CONSUMED.into_iter().chain(routes::IN_TRANSIT) {
            left += self.observer.waiting(queue).await? as usize;
        }
        Ok(left)
    }
}
