//! The invariants of every run.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::Serialize;

use super::{
    History,
    holds::{End, Hold, Holds, lapses},
    sequences::differences,
};
use crate::{
    ledger::{Event, Line},
    role::Role,
};

const CONFIRMED: &str = "CONFIRMED";

/// A broken rule and the cases that break it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Violation {
    pub(crate) rule: &'static str,
    pub(crate) cases: Vec<String>,
}

/// Returns the violations in a history.
pub(crate) fn check(history: &History, lease: Duration) -> Vec<Violation> {
    let relays = Holds::of(history, Role::Relay);
    let consumers = Holds::of(history, Role::Consumer);
    let rules = [
        ("a transaction that committed is in the database", committed_but_missing(history)),
        (
            "a transaction that was rolled back is not in the database",
            rolled_back_but_present(history),
        ),
        ("the orders of a transaction are there together", partial_transactions(history)),
        ("every order has its record, and every record its order", unpaired(history)),
        ("no delayed record is claimed before it is due", before_due(history, Event::Claimed)),
        (
            "a delayed record can be cancelled until it is due",
            before_due(history, Event::NotCancelled),
        ),
        ("every record is marked as published", unpublished(history)),
        ("no record has failed by its own fault", failed(history)),
        ("every record is at the broker", lost(history)),
        ("nothing else is at the broker", phantom_messages(history)),
        ("the broker has no more copies than were cut off", copies(history, &relays)),
        ("no two relays hold one record, and none that is done", lease_violations(&relays, lease)),
        (
            "no two consumers hold one order, and none that is done",
            lease_violations(&consumers, lease),
        ),
        ("a relay that ended in order holds nothing", abandoned(&relays)),
        ("a consumer that ended in order holds nothing", abandoned(&consumers)),
        ("every order has its effect", without_effect(history)),
        ("nothing else has an effect", phantom_effects(history)),
        ("an effect is doubled only where its handler was cut off", effects(history, &consumers)),
        (
            "each entity's events take effect once and in commit order",
            differences(&history.committed, &history.applied),
        ),
        ("every order is confirmed as handled", unconfirmed(history)),
        ("nothing is left in the queues or set aside", left_over(history)),
    ];
    broken(rules)
}

/// Keeps the rules that have at least one case.
pub(crate) fn broken(
    rules: impl IntoIterator<Item = (&'static str, Vec<String>)>,
) -> Vec<Violation> {
    let broken = rules.into_iter().filter(|(_, cases)| !cases.is_empty());
    broken.map(|(rule, cases)| Violation { rule, cases }).collect()
}

fn transactions(history: &History, event: Event) -> impl Iterator<Item = &Line> {
    let writers = history.processes.iter().filter(|(process, _)| process.role == Role::Writer);
    writers.flat_map(|(_, lines)| lines).filter(move |line| line.event == event)
}

/// A cancellation deletes its order, so these may be missing.
fn cancelled(history: &History) -> BTreeSet<&String> {
    transactions(history, Event::Cancelled).flat_map(|line| &line.ids).collect()
}

fn committed_but_missing(history: &History) -> Vec<String> {
    let cancelled = cancelled(history);
    let ids = transactions(history, Event::Committed).flat_map(|line| &line.ids);
    ids.filter(|id| !history.orders.contains(*id) && !cancelled.contains(id)).cloned().collect()
}

/// The committed delayed records that had this event before they were due.
fn before_due(history: &History, event: Event) -> Vec<String> {
    let due: BTreeMap<_, _> = transactions(history, Event::Scheduled)
        .flat_map(|line| line.ids.iter().map(|id| (id, line.from)))
        .filter(|(id, _)| history.orders.contains(*id))
        .collect();
    let lines = history.processes.iter().flat_map(|(_, lines)| lines);
    let times = lines
        .filter(|line| line.event == event)
        .flat_map(|line| line.ids.iter().map(|id| (id, line.to)));
    let early = times.filter(|(id, at)| due.get(id).is_some_and(|due| at < due));
    early.map(|(id, _)| id.clone()).collect()
}

fn rolled_back_but_present(history: &History) -> Vec<String> {
    let ids = transactions(history, Event::Doomed).flat_map(|line| &line.ids);
    ids.filter(|id| history.orders.contains(*id)).cloned().collect()
}

fn partial_transactions(history: &History) -> Vec<String> {
    let cancelled = cancelled(history);
    let is_present = |id: &String| history.orders.contains(id) || cancelled.contains(id);
    let partial_transactions =
        |line: &&Line| line.ids.iter().any(is_present) && !line.ids.iter().all(is_present);
    transactions(history, Event::Began)
        .filter(partial_transactions)
        .map(|line| line.ids.join(" "))
        .collect()
}

fn unpaired(history: &History) -> Vec<String> {
    let records: BTreeSet<String> = history.outbox.keys().cloned().collect();
    history.orders.symmetric_difference(&records).cloned().collect()
}

fn unpublished(history: &History) -> Vec<String> {
    let rows = history.outbox.iter().filter(|(_, row)| !row.is_published);
    rows.map(|(id, _)| id.clone()).collect()
}

/// Only a publish that the harness redirected may use an attempt.
fn failed(history: &History) -> Vec<String> {
    let mut redirected: BTreeMap<&String, u64> = BTreeMap::new();
    let lines = history.processes.iter().flat_map(|(_, lines)| lines);
    for id in lines.filter(|line| line.event == Event::Redirected).flat_map(|line| &line.ids) {
        *redirected.entry(id).or_default() += 1;
    }
    let explained = |id: &String| redirected.get(id).copied().unwrap_or_default();
    let rows = history.outbox.iter().filter(|(id, row)| row.attempts > explained(id));
    rows.map(|(id, row)| format!("{id}: {}", row.last_error)).collect()
}

fn lost(history: &History) -> Vec<String> {
    history.orders.iter().filter(|id| !history.copies.contains_key(*id)).cloned().collect()
}

fn phantom_messages(history: &History) -> Vec<String> {
    history.copies.keys().filter(|id| !history.orders.contains(*id)).cloned().collect()
}

/// Each hold publishes at most once. A duplicate is allowed only if an earlier hold was interrupted
/// before its mark, or its lease expired.
fn copies(history: &History, relays: &Holds<'_>) -> Vec<String> {
    let too_many = history.copies.iter().filter_map(|(id, &copies)| {
        let allowed = allowed(relays.on(id), |hold| hold.was_interrupted());
        (copies > allowed).then(|| format!("{id}: {copies} copies, and {allowed} are explained"))
    });
    too_many.collect()
}

/// Returns how often an action may have happened: once, plus once per interrupted or expired hold.
pub(crate) fn allowed(holds: &[Hold<'_>], was_interrupted: impl Fn(&Hold<'_>) -> bool) -> usize {
    let cut_off = holds.iter().filter(|hold| was_interrupted(hold)).count();
    // Each hold acts at most once.
    (1 + cut_off + lapses(holds)).min(holds.len())
}

pub(crate) fn lease_violations(holds: &Holds<'_>, lease: Duration) -> Vec<String> {
    holds.faults(lease).into_iter().map(|(id, text)| format!("{id}: {text}")).collect()
}

fn abandoned(holds: &Holds<'_>) -> Vec<String> {
    let all = holds.0.iter().flat_map(|(id, holds)| holds.iter().map(move |hold| (id, hold)));
    let open = all.filter(|(_, hold)| hold.end == End::Open && !hold.ended_as_later);
    let left = open.filter(|(_, hold)| !hold.holder_was_killed);
    left.map(|(id, hold)| format!("{id}: {}", hold.process)).collect()
}

fn without_effect(history: &History) -> Vec<String> {
    history.orders.iter().filter(|id| !history.effects.contains_key(*id)).cloned().collect()
}

fn phantom_effects(history: &History) -> Vec<String> {
    history.effects.keys().filter(|id| !history.orders.contains(*id)).cloned().collect()
}

/// If the effect and the confirmation are separate transactions, an interrupted or failed handler
/// runs again. In one transaction, no duplicate is allowed.
fn effects(history: &History, consumers: &Holds<'_>) -> Vec<String> {
    let too_many = history.effects.iter().filter_map(|(id, &effects)| {
        let allowed = match history.transactional {
            true => 1,
            false => allowed(consumers.on(id), |hold| hold.was_interrupted_in_handler()),
        };
        (effects > allowed).then(|| format!("{id}: {effects} effects, and {allowed} are explained"))
    });
    too_many.collect()
}

fn unconfirmed(history: &History) -> Vec<String> {
    let missing = history.orders.iter().filter(|id| !history.keys.contains_key(*id)).cloned();
    let claimed = history.keys.iter().filter(|(_, state)| *state != CONFIRMED);
    missing.chain(claimed.map(|(id, state)| format!("{id}: {state}"))).collect()
}

fn left_over(history: &History) -> Vec<String> {
    let full = history.left_over.iter().filter(|(_, messages)| **messages > 0);
    full.map(|(queue, messages)| format!("{queue}: {messages}")).collect()
}
