//! Rolling deploys. The first ones come before any fault, so that their effects can be told apart.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::Instant;

use super::{evidence::Evidence, inject::supervise, rules, settle::warm_up};
use crate::{
    fleet::{CLOSE_TIMEOUT, Fleet},
    ledger::Moment,
    role::Role,
    run_log::RunLog,
    shop::Shop,
    switch::Switch,
    tables::{Table, Tables},
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
pub(super) const ROUNDS: usize = 2;
/// How long the earlier orders may stand still after a deploy.
const STALL: Duration = Duration::from_secs(10);

/// The deploys before the first fault.
#[derive(Debug)]
pub(super) struct Deploys {
    pub(super) from: Moment,
    pub(super) to: Moment,
    /// The effects that were missing after [`STALL`] without progress.
    pub(super) stalled: Vec<String>,
}

/// Redeploys every role that uses the library, and waits for the orders so far to complete.
pub(super) async fn before_faults(
    fleet: &mut Fleet<'_>,
    tables: &dyn Tables,
    shop: &Shop,
    run_log: &RunLog,
) -> Result<Deploys> {
    let from = Moment::now();
    for _ in 0..ROUNDS {
        roll(fleet, &[&Role::CORE[..], &Role::SHOP[..]].concat()).await?;
    }
    Switch::NoOrders.set(true, run_log)?;
    let orders = tables.rows(Table::Orders).await?.into_iter().flatten().collect();
    let mut missing = Vec::new();
    let mut end = Instant::now() + STALL;
    loop {
        let stalled = rules::stalled(&orders, &Evidence::of_database(shop).await?);
        if stalled != missing {
            end = Instant::now() + STALL;
        }
        if stalled.is_empty() || Instant::now() > end {
            warm_up(fleet, shop, run_log).await?;
            return Ok(Deploys { from, to: Moment::now(), stalled });
        }
        missing = stalled;
        supervise(fleet, POLL_INTERVAL).await?;
    }
}

/// Gracefully replaces the workers of these roles, one of each crew at a time.
pub(super) async fn roll(fleet: &mut Fleet<'_>, roles: &[Role]) -> Result<()> {
    for slot in 1..=roles.iter().map(|role| role.replicas()).max().unwrap_or(0) {
        for role in roles.iter().filter(|role| slot <= role.replicas()) {
            fleet.replace(*role, slot)?;
        }
        let end = Instant::now() + CLOSE_TIMEOUT;
        while let Some(process) = fleet.closing() {
            ensure!(Instant::now() < end, "{process} did not end in {CLOSE_TIMEOUT:?}");
            supervise(fleet, POLL_INTERVAL).await?;
        }
        supervise(fleet, POLL_INTERVAL).await?;
    }
    Ok(())
}
