//! The final report and its consistency checks.

use std::time::{Duration, Instant};

use acemq::{Consumer, OutboxRelay, consume::ConsumerCounters, outbox::OutboxStore};
use anyhow::{Result, bail, ensure};
use serde::Serialize;

use crate::{
    database::{Database, Totals},
    in_flight::STALL_TIMEOUT,
    orders::{Order, Trouble},
    payments,
    shop::{Outcome, Shop},
};

/// This run's order counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub read: u64,
    pub placed: u64,
    /// Placed by an earlier run.
    pub known_already: u64,
    pub rolled_back: u64,
    /// Duplicates sent on purpose.
    pub sent_twice: u64,
    /// The simulated failures that lead to a retry.
    pub to_retry: u64,
}

impl Tally {
    pub fn record(&mut self, order: &Order, outcome: Outcome) {
        self.read += 1;
        match outcome {
            Outcome::KnownAlready => self.known_already += 1,
            Outcome::RolledBack => self.rolled_back += 1,
            Outcome::Placed => {
                self.placed += 1;
                match order.trouble {
                    Some(Trouble::SentTwice) => self.sent_twice += 1,
                    Some(Trouble::FailsTwice) => self.to_retry += 2,
                    Some(Trouble::AlwaysFails) => {
                        self.to_retry += u64::from(payments::ATTEMPTS) - 1;
                    }
                    Some(Trouble::Undecodable) | None => {}
                }
            }
        }
    }
}

/// A run that has placed its orders.
pub struct Run {
    pub before: Totals,
    pub tally: Tally,
    pub in_memory: bool,
    pub started: Instant,
}

/// The result. Retries and duplicates are this run's, as are the last four numbers; the others
/// are those of all runs on the database.
#[derive(Debug, Serialize)]
pub struct Report {
    placed: u64,
    rolled_back: u64,
    published: u64,
    handled: u64,
    duplicates_suppressed: u64,
    retried: u64,
    dead_lettered: u64,
    parked: u64,
    seconds: f64,
    handled_per_second: f64,
    /// From commit to handled, which is mostly the wait in the demo's own backlog.
    p50_milliseconds: f64,
    p99_milliseconds: f64,
    /// The consistency checks that failed.
    wrong: Vec<String>,
}

/// The run's progress at one moment.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Snapshot {
    totals: Totals,
    unpublished: u64,
    counters: ConsumerCounters,
}

impl Run {
    /// Waits until every placed order is published and settled.
    pub async fn finish<DB: Database>(
        &self,
        shop: &Shop<DB>,
        relay: &OutboxRelay,
        charging: &Consumer,
    ) -> Result<Report> {
        let duplicates = if self.is_first() { self.tally.sent_twice } else { 0 };
        let mut last = None;
        let mut moved = Instant::now();
        loop {
            let snapshot = Snapshot {
                totals: Totals::read(&shop.pool).await?,
                unpublished: shop.outbox.pending_count().await?,
                counters: charging.counters(),
            };
            if snapshot.totals.unsettled() == 0
                && snapshot.unpublished == 0
                && snapshot.counters.in_flight == 0
                && snapshot.counters.duplicates >= duplicates
            {
                return Ok(self.report(shop, &snapshot, relay.published()));
            }
            if last.replace(snapshot) != Some(snapshot) {
                moved = Instant::now();
            } else if moved.elapsed() > STALL_TIMEOUT {
                bail!("no progress for {STALL_TIMEOUT:?}: {snapshot:?}");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Whether this is the first run on this database.
    fn is_first(&self) -> bool {
        self.before.orders == 0
    }

    fn report<DB: Database>(&self, shop: &Shop<DB>, snapshot: &Snapshot, published: u64) -> Report {
        let Snapshot { totals, unpublished, counters } = snapshot;
        let seconds = self.started.elapsed().as_secs_f64();
        let milliseconds = |percent| shop.in_flight.latency(percent).as_secs_f64() * 1_000.0;
        Report {
            placed: totals.orders,
            rolled_back: self.tally.rolled_back,
            published: totals.orders - unpublished,
            handled: totals.payments,
            duplicates_suppressed: counters.duplicates,
            retried: counters.retried,
            dead_lettered: totals.dead_lettered,
            parked: totals.parked,
            seconds,
            handled_per_second: (totals.payments - self.before.payments) as f64 / seconds,
            p50_milliseconds: milliseconds(50.0),
            p99_milliseconds: milliseconds(99.0),
            wrong: self.wrong(totals, counters, published),
        }
    }

    fn wrong(&self, totals: &Totals, counters: &ConsumerCounters, published: u64) -> Vec<String> {
        let Self { before, tally, .. } = self;
        let mut wrong = Vec::new();
        let mut sum = |what: &str, left: u64, right: u64| {
            if left != right {
                wrong.push(format!("{what}: {left} is not {right}"));
            }
        };
        sum(
            "orders read = placed now + placed before + rolled back",
            tally.read,
            tally.placed + tally.known_already + tally.rolled_back,
        );
        sum(
            "orders in the database = those before + placed now",
            totals.orders,
            before.orders + tally.placed,
        );
        sum(
            "placed = handled + dead-lettered + parked",
            totals.orders,
            totals.payments + totals.dead_lettered + totals.parked,
        );
        sum("cents charged = cents due", totals.charged_cents, totals.due_cents);
        if self.is_first() {
            // A real broker delivers at least once, so a lost connection can raise these counts.
            let counted =
                |actual: u64, due: u64| if self.in_memory { actual } else { actual.min(due) };
            sum("published = placed", counted(published, tally.placed), tally.placed);
            sum(
                "duplicates suppressed = duplicates sent",
                counted(counters.duplicates, tally.sent_twice),
                tally.sent_twice,
            );
            sum(
                "retried = attempts made to fail",
                counted(counters.retried, tally.to_retry),
                tally.to_retry,
            );
            let done = totals.payments + tally.sent_twice;
            sum("acknowledged = handled + duplicates", counted(counters.acknowledged, done), done);
        }
        wrong
    }
}

impl Report {
    pub fn print_json(&self) -> Result<()> {
        println!("{}", serde_json::to_string(self)?);
        Ok(())
    }

    pub fn print_table(&self) {
        for (what, number) in [
            ("placed", self.placed),
            ("rolled back", self.rolled_back),
            ("published", self.published),
            ("handled", self.handled),
            ("duplicates suppressed", self.duplicates_suppressed),
            ("retried", self.retried),
            ("dead-lettered", self.dead_lettered),
            ("parked", self.parked),
        ] {
            println!("{what:<26}{number:>10}");
        }
        println!("{:<26}{:>10.0}", "handled per second", self.handled_per_second);
        if !self.wrong.is_empty() {
            return;
        }
        println!();
        println!(
            "Each order committed with its event, which a relay published and a consumer handled."
        );
        println!(
            "Verified: {} orders were charged once, {} were dead-lettered or parked, and none was lost.",
            self.handled,
            self.dead_lettered + self.parked
        );
        println!("Next: build your own service with docs/guide/tutorial.md.");
    }

    /// Fails if a consistency check failed.
    pub fn check(&self) -> Result<()> {
        ensure!(self.wrong.is_empty(), "the numbers do not add up:\n  {}", self.wrong.join("\n  "));
        Ok(())
    }
}
