//! Rolling deploys. The first ones come before any fault, so that their effects can be told apart.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::Instant;

use super::{evidence::Evidence, inject::tend, rules};
use crate::{
    fleet::{CLOSING, Fleet},
    ledger::Moment,
    role::Role,
    shop::Shop,
    tables::{Table, Tables},
};

const LOOK: Duration = Duration::from_millis(250);
pub(super) const ROUNDS: usize = 2;
/// How long after a deploy the orders from before it may take.
const STALL: Duration = Duration::from_secs(15);

/// The deploys before the first fault.
#[derive(Debug)]
pub(super) struct Deploys {
    pub(super) from: Moment,
    pub(super) to: Moment,
    /// The effects that were still missing [`STALL`] later.
    pub(super) stalled: Vec<String>,
}

/// Deploys every role of the library, and waits until the orders so far are through.
pub(super) async fn before_faults(
    fleet: &mut Fleet<'_>,
    tables: &dyn Tables,
    shop: &Shop,
) -> Result<Deploys> {
    let from = Moment::now();
    for _ in 0..ROUNDS {
        roll(fleet, &[&Role::CORE[..], &Role::SHOP[..]].concat()).await?;
    }
    let orders = tables.rows(Table::Orders).await?.into_iter().flatten().collect();
    let end = Instant::now() + STALL;
    loop {
        let stalled = rules::stalled(&orders, &Evidence::of_database(shop).await?);
        if stalled.is_empty() || Instant::now() > end {
            return Ok(Deploys { from, to: Moment::now(), stalled });
        }
        tend(fleet, LOOK).await?;
    }
}

/// Gracefully replaces the workers of these roles, one of each crew at a time.
pub(super) async fn roll(fleet: &mut Fleet<'_>, roles: &[Role]) -> Result<()> {
    for place in 1..=roles.iter().map(|role| role.crew()).max().unwrap_or(0) {
        for role in roles.iter().filter(|role| place <= role.crew()) {
            fleet.replace(*role, place)?;
        }
        let end = Instant::now() + CLOSING;
        while let Some(life) = fleet.closing() {
            ensure!(Instant::now() < end, "{life} did not end in {CLOSING:?}");
            tend(fleet, LOOK).await?;
        }
        tend(fleet, LOOK).await?;
    }
    Ok(())
}
