//! The fault-free phases at the start and end of a chaos run.

use std::{iter, time::Duration};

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
    switch::Switch,
    tables::{Table, Tables},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the backlog may fail to shrink before it counts as stuck. RabbitMQ retries
/// dead-lettering from a quorum delay queue after three minutes, and the library's longest backoff
/// is one.
const STALL_TIMEOUT: Duration = Duration::from_secs(240);
/// The longest time that undisturbed workers get to settle the messages that they hold.
const HOLD_TIMEOUT: Duration = Duration::from_secs(64);
/// How often the backlog is printed while it drains.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);

/// Waits until every queue has a consumer. A subscription would miss the events from before it has
/// bound its queue.
pub(super) async fn subscriptions(
    fleet: &mut Fleet<'_>,
    observer: &Observer,
    names: &Names,
) -> Result<()> {
    for queue in routes::CONSUMED.into_iter().chain([&*names.work]) {
        let subscribed = async || Ok(observer.has_consumer(queue).await?.then_some(()));
        fleet.wait_for(&format!("a consumer of {queue}"), subscribed).await?;
    }
    Ok(())
}

/// Lets orders in, and waits until one has completed each route, so that faults hit a busy system.
pub(super) async fn warm_up(fleet: &mut Fleet<'_>, shop: &Shop, run_log: &RunLog) -> Result<()> {
    const IS_WARM: &str = "SELECT count(DISTINCT effect) = 4 FROM journal \
        WHERE effect IN ('posted', 'captured', 'shipped', 'reminded') AND position > $1";
    const LAST: &str = "SELECT coalesce(max(position), 0) FROM journal";
    let last: i64 = sqlx::query_scalar(LAST).fetch_one(&shop.pool).await?;
    Switch::NoOrders.set(false, run_log)?;
    let end = Instant::now() + STALL_TIMEOUT;
    while !sqlx::query_scalar::<_, bool>(IS_WARM).bind(last).fetch_one(&shop.pool).await? {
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
        let (mut undone, mut first_poll) = (Vec::new(), POLL_INTERVAL);
        loop {
            let left = self.drain(fleet, first_poll, run_log).await?;
            undone.extend(left.iter().map(|work| format!("{work}: stuck for {STALL_TIMEOUT:?}")));
            for role in roles() {
                // The history is still checked.
                undone.extend(fleet.close(role).await.err().map(|error| format!("{error:#}")));
            }
            // Unacknowledged messages become visible only after their consumer closes.
            let held = self.left().await?;
            if !undone.is_empty() || held.is_empty() {
                return Ok(undone);
            }
            // New workers hide them again at once, and may need longer than a poll to settle them.
            first_poll *= 2;
            if first_poll > HOLD_TIMEOUT {
                return Ok(held.iter().map(|work| format!("{work}: never settled")).collect());
            }
            roles().try_for_each(|role| fleet.start_undisturbed(role))?;
        }
    }

    /// Waits until the backlog is empty or stuck, and returns it.
    async fn drain(
        &self,
        fleet: &mut Fleet<'_>,
        first_poll: Duration,
        run_log: &RunLog,
    ) -> Result<Vec<String>> {
        let (mut least, mut shrunk, mut printed) = (usize::MAX, Instant::now(), Instant::now());
        let mut pause = first_poll;
        loop {
            supervise(fleet, pause).await?;
            let looking = Instant::now();
            let left = self.left().await?;
            // Reading a long journal must not starve the workers of CPU time.
            pause = POLL_INTERVAL.max(2 * looking.elapsed());
            if left.len() < least {
                (least, shrunk) = (left.len(), Instant::now());
                run_log.record(format_args!("{least} things are left"))?;
            }
            if printed.elapsed() > PROGRESS_INTERVAL {
                printed = Instant::now();
                eprintln!("{} things are left: {:?}", left.len(), &left[..left.len().min(8)]);
            }
            if left.is_empty() || shrunk.elapsed() > STALL_TIMEOUT {
                return Ok(left);
            }
        }
    }

    /// Lists the outstanding effects, records and messages.
    async fn left(&self) -> Result<Vec<String>> {
        let orders = self.tables.rows(Table::Orders).await?.into_iter().flatten().collect();
        let evidence = Evidence::of_database(self.shop).await?;
        let mut left = rules::missing(&orders, &evidence);
        left.extend(evidence.unpublished.iter().map(|id| format!("{id}: unpublished")));
        let running = evidence.sagas.iter().filter(|(_, status)| rules::is_running(status));
        left.extend(running.map(|(order, status)| format!("{order}: {status}")));
        let mut add = |count, what: &str| left.extend(iter::repeat_n(what.to_owned(), count));
        add(self.tables.backlog().await?, "an unpublished order");
        add(unfinished(self.tables, self.observer, self.names).await?, "an unhandled order");
        for queue in routes::CONSUMED.into_iter().chain(routes::IN_TRANSIT) {
            add(self.observer.waiting(queue).await? as usize, &format!("a message in {queue}"));
        }
        Ok(left)
    }
}
