//! The end of a run, in which undisturbed workers finish the remaining work.

use std::{collections::HashSet, time::Duration};

use anyhow::Result;
use tokio::time::{Instant, sleep};

use crate::{
    fleet::Fleet,
    ledger::{self, Event, Line},
    names::Names,
    observer::Observer,
    role::Role,
    run_log::RunLog,
    scenario::Scenario,
    tables::{Table, Tables},
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time without progress after which the work counts as stuck. The checks then report it.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Stops the writers, then lets the relays and consumers drain the backlog.
pub(crate) async fn settle(
    scenario: Scenario,
    fleet: &mut Fleet<'_>,
    tables: &dyn Tables,
    observer: &Observer,
    names: &Names,
    run_log: &RunLog,
) -> Result<()> {
    run_log.record("settle")?;
    for role in Role::CORE {
        if scenario.victims().contains(&role) {
            fleet.kill_all(role).await?;
            if role != Role::Writer {
                fleet.start_undisturbed(role)?;
            }
        }
    }
    fleet.close(Role::Writer).await?;
    tables.decide(&undecided(fleet, run_log)?).await?;

    if !until_zero(async || tables.backlog().await).await? {
        run_log.record("the relays are stuck")?;
    }
    fleet.close(Role::Relay).await?;

    // Unacknowledged messages become visible only after their consumer closes.
    loop {
        let unfinished = until_zero(async || unfinished(tables, observer, names).await).await?;
        fleet.close(Role::Consumer).await?;
        if !unfinished {
            return run_log.record("the consumers are stuck");
        }
        if observer.waiting_work(names).await? == 0 {
            return run_log.record("settled");
        }
        fleet.start_undisturbed(Role::Consumer)?;
    }
}

/// Returns the first order of each transaction whose commit is not in the ledger. The server may
/// still be processing a dead client's commit.
pub(crate) fn undecided(fleet: &Fleet<'_>, run_log: &RunLog) -> Result<Vec<String>> {
    let mut undecided = Vec::new();
    for process in fleet.ended().iter().filter(|process| process.role == Role::Writer) {
        let lines = ledger::read(&run_log.ledger_of(&process.name))?;
        let first = |line: &Line| line.ids.first().cloned();
        let of =
            |event: Event| lines.iter().filter(move |line| line.event == event).filter_map(first);
        let committed: HashSet<String> = of(Event::Committed).collect();
        undecided.extend(of(Event::Began).filter(|id| !committed.contains(id)));
    }
    Ok(undecided)
}

/// Counts the ready messages or, if there are none, the unconfirmed orders.
pub(crate) async fn unfinished(
    tables: &dyn Tables,
    observer: &Observer,
    names: &Names,
) -> Result<usize> {
    let waiting = observer.waiting_work(names).await? as usize;
    if waiting > 0 {
        return Ok(waiting);
    }
    let keys = tables.rows(Table::Idempotency).await?;
    let confirmed = keys.iter().filter(|row| row[1] == "CONFIRMED").count();
    Ok(tables.rows(Table::Orders).await?.len().saturating_sub(confirmed))
}

/// Waits for a count to reach zero. Returns `false` if it stops changing.
async fn until_zero(mut left: impl AsyncFnMut() -> Result<usize>) -> Result<bool> {
    let (mut last, mut moved) = (usize::MAX, Instant::now());
    loop {
        let now = left().await?;
        if now == 0 {
            return Ok(true);
        }
        if now != last {
            (last, moved) = (now, Instant::now());
        } else if moved.elapsed() > STALL_TIMEOUT {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
    }
}
