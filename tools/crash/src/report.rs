//! The result of a run, as text or JSON.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde_json::{Value, json};

use crate::{
    attack::Injected,
    fleet::Exit,
    history::{History, Hold, Holds, Violation},
    ledger::{Event, Line},
    role::{RELAY_BATCH, Role},
};

/// The number of cases printed per broken rule. `report.json` has them all.
const PRINTED_CASES: usize = 10;

/// A run fails if it did not inject all its faults.
const UNTRIED: &str = "everything that was to be done was done";

/// The input of a [`Report`].
pub(crate) struct Run<'a> {
    pub(crate) scenario: String,
    pub(crate) seed: u64,
    pub(crate) took: Duration,
    pub(crate) lease: Duration,
    pub(crate) done: Injected,
    pub(crate) history: &'a History,
    pub(crate) violations: Vec<Violation>,
}

/// A run's figures and violations.
pub(crate) struct Report {
    scenario: String,
    seed: u64,
    numbers: Vec<(String, Value)>,
    violations: Vec<Violation>,
}

impl Report {
    pub(crate) fn of(run: Run<'_>) -> Self {
        let history = run.history;
        let (relays, consumers) =
            (Holds::of(history, Role::Relay), Holds::of(history, Role::Consumer));
        let ids = |event| history.count(event);
        let copies: usize = history.copies.values().sum();
        let effects: usize = history.effects.values().sum();
        let numbers = [
            ("seconds", rounded(run.took)),
            ("writers killed", killed(history, Role::Writer).into()),
            ("relays killed", killed(history, Role::Relay).into()),
            ("consumers killed", killed(history, Role::Consumer).into()),
            ("of these at a named point", died_at_a_point(history).into()),
            ("broker interrupted", run.done.broker.into()),
            ("database interrupted", run.done.database.into()),
            ("orders", history.orders.len().into()),
            ("orders rolled back", ids(Event::Doomed).into()),
            (
                "orders whose commit the table decided",
                (ids(Event::Began) - ids(Event::Committed)).into(),
            ),
            ("copies at the broker", copies.into()),
            ("duplicates at the broker", (copies - history.copies.len()).into()),
            ("explained by claims cut off", count(&relays, |hold| hold.was_interrupted()).into()),
            (
                "killed relays times their batch",
                (killed(history, Role::Relay) * RELAY_BATCH).into(),
            ),
            ("orders handled in batches", ids(Event::Batched).into()),
            ("effects", effects.into()),
            ("effects doubled", (effects - history.effects.len()).into()),
            (
                "explained by handlers cut off",
                count(&consumers, |hold| hold.was_interrupted_in_handler()).into(),
            ),
            ("effect to confirmation, median", rounded(consumers.window())),
            ("longest wait for a killed relay's records", waited(&relays, run.lease)),
            ("longest wait for a killed consumer's orders", waited(&consumers, run.lease)),
            ("leases lapsed in living hands", (relays.lapses() + consumers.lapses()).into()),
        ];
        let numbers = numbers.map(|(name, value)| (name.to_owned(), value)).into();
        let mut violations = run.violations;
        if !run.done.untried.is_empty() {
            violations.push(Violation { rule: UNTRIED, cases: run.done.untried });
        }
        Self { scenario: run.scenario, seed: run.seed, numbers, violations }
    }

    /// Appends a figure.
    pub(crate) fn add(&mut self, name: impl Into<String>, number: usize) {
        self.numbers.push((name.into(), number.into()));
    }

    /// Appends the figures of an ordered run.
    pub(crate) fn add_ordering(&mut self, history: &History) {
        let has_claimed = |lines: &[Line]| lines.iter().any(|line| line.event == Event::Claimed);
        let relays = history
            .processes
            .iter()
            .filter(|(it, lines)| it.role == Role::Relay && has_claimed(lines));
        self.add("records delayed", history.count(Event::Scheduled));
        self.add("records cancelled", history.count(Event::Cancelled));
        self.add("events committed", history.committed.values().map(BTreeMap::len).sum());
        self.add("events in sequence", history.applied.values().map(BTreeMap::len).sum());
        self.add(
            "publishes rejected",
            history.outbox.values().filter(|row| row.attempts > 0).count(),
        );
        self.add("relays that claimed records", relays.count());
    }

    pub(crate) fn passed(&self) -> bool {
        self.violations.is_empty()
    }

    pub(crate) fn json(&self) -> Value {
        let numbers: serde_json::Map<String, Value> = self.numbers.iter().cloned().collect();
        json!({
            "scenario": self.scenario,
            "seed": self.seed,
            "numbers": numbers,
            "wrong": self.violations,
        })
    }
}

pub(crate) fn killed(history: &History, role: Role) -> usize {
    let processes = history.processes.iter().map(|(process, _)| process);
    processes.filter(|process| process.role == role && process.ending != Exit::Closed).count()
}

fn died_at_a_point(history: &History) -> usize {
    history.processes.iter().filter(|(process, _)| matches!(process.ending, Exit::Died(_))).count()
}

fn count(holds: &Holds<'_>, is_meant: impl Fn(&Hold<'_>) -> bool) -> usize {
    holds.0.values().flatten().filter(|hold| is_meant(hold)).count()
}

/// The longest takeover delay after a lease expired, in seconds.
fn waited(holds: &Holds<'_>, lease: Duration) -> Value {
    rounded(holds.longest_wait_after_kill(lease))
}

fn rounded(time: Duration) -> Value {
    json!((time.as_secs_f64() * 1_000.0).round() / 1_000.0)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:45} {}", "scenario", self.scenario)?;
        writeln!(f, "{:45} {}", "seed", self.seed)?;
        for (name, value) in &self.numbers {
            writeln!(f, "{name:45} {value}")?;
        }
        for Violation { rule, cases } in &self.violations {
            writeln!(f, "WRONG: {rule}")?;
            for case in cases.iter().take(PRINTED_CASES) {
                writeln!(f, "  {case}")?;
            }
            if cases.len() > PRINTED_CASES {
                writeln!(f, "  and {} more", cases.len() - PRINTED_CASES)?;
            }
        }
        Ok(())
    }
}
