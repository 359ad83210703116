//! The history of a finished run, from the workers' ledgers, the database and the broker.

mod holds;
mod rules;
mod sequences;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};

use self::sequences::Sequences;
pub(crate) use self::{
    holds::{Hold, Holds},
    rules::{Violation, allowed, broken, check, lease_violations},
};
use crate::{
    entities::{Stage, order_of},
    fleet::Process,
    ledger::{self, Event, Line},
    names::Names,
    observer::Observer,
    run_log::RunLog,
    tables::{Row, Table, Tables},
};

/// The events and the final state of one run.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) processes: Vec<(Process, Vec<Line>)>,
    /// Whether each effect shared its claim's transaction.
    pub(crate) transactional: bool,
    /// The committed orders, according to the database.
    pub(crate) orders: BTreeSet<String>,
    pub(crate) outbox: BTreeMap<String, OutboxRow>,
    /// The state of each order's idempotency key.
    pub(crate) keys: BTreeMap<String, String>,
    /// The number of effects per order.
    pub(crate) effects: BTreeMap<String, usize>,
    /// The order in which each entity's orders were committed. Empty unless the run is ordered.
    pub(crate) committed: Sequences,
    /// The order in which they took effect.
    pub(crate) applied: Sequences,
    /// The number of copies per record in the audit queue.
    pub(crate) copies: BTreeMap<String, usize>,
    /// The depth of each queue that should be empty.
    pub(crate) left_over: BTreeMap<String, u32>,
}

#[derive(Debug)]
pub(crate) struct OutboxRow {
    pub(crate) is_published: bool,
    pub(crate) attempts: u64,
    pub(crate) last_error: String,
}

impl History {
    /// Collects the history, and saves the tables and the audit queue in the run's folder.
    pub(crate) async fn gather(
        processes: Vec<Process>,
        tables: &dyn Tables,
        observer: &Observer,
        names: &Names,
        run_log: &RunLog,
    ) -> Result<Self> {
        let mut history = Self::default();
        for process in processes {
            let lines = ledger::read(&run_log.ledger_of(&process.name))?;
            history.processes.push((process, lines));
        }
        for table in Table::ALL {
            let rows =
                tables.rows(table).await.with_context(|| format!("read the {}", table.name()));
            let rows = rows?;
            run_log.keep(&format!("{}.txt", table.name()), rows.iter().map(|row| row.join(" ")))?;
            history.read(table, rows)?;
        }
        let copies = observer.copies(names).await?;
        run_log.keep("broker.txt", &copies)?;
        for id in copies {
            *history.copies.entry(id).or_default() += 1;
        }
        for queue in &names.drained_queues() {
            history.left_over.insert(queue.clone(), observer.waiting(queue).await?);
        }
        Ok(history)
    }

    /// Counts the ids in all ledger lines with this event.
    pub(crate) fn count(&self, event: Event) -> usize {
        let lines = self.processes.iter().flat_map(|(_, lines)| lines);
        lines.filter(|line| line.event == event).map(|line| line.ids.len()).sum()
    }

    fn read(&mut self, table: Table, rows: Vec<Row>) -> Result<()> {
        for row in rows {
            let mut row = row.into_iter();
            let mut next = || row.next().context("a row has too few columns");
            let id = next()?;
            match table {
                Table::Orders => {
                    self.orders.insert(id);
                }
                Table::Outbox => {
                    let row = OutboxRow {
                        is_published: !next()?.is_empty(),
                        attempts: next()?.parse().context("read attempts")?,
                        last_error: next()?,
                    };
                    self.outbox.insert(order_of(&id).to_owned(), row);
                }
                Table::Idempotency => {
                    // The key is `queue/id`.
                    let id = order_of(id.rsplit('/').next().unwrap_or_default()).to_owned();
                    self.keys.insert(id, next()?);
                }
                Table::Effects => *self.effects.entry(id).or_default() += 1,
                Table::Counters => {}
                Table::Sequences => {
                    let (entity, stage) = (next()?, next()?);
                    let is_applied = stage == Stage::Applied.name();
                    let sequences =
                        if is_applied { &mut self.applied } else { &mut self.committed };
                    let number = next()?.parse().context("read an event's number")?;
                    sequences.entry(entity).or_default().insert(number, id);
                }
            }
        }
        Ok(())
    }
}
