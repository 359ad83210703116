//! What has to be true of the shop after a chaos run, beside the rules of every run.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use clap::ValueEnum as _;

use super::{
    deploy::{self, Deploys},
    evidence::{Entry, Evidence},
};
use crate::{
    books::{Books, Holds, Wrong, allowed, broken, holding},
    ledger::{Deed, Moment},
    role::Role,
    shop::{
        Effect,
        fate::{self, Fate},
        routes,
    },
};

pub(super) const COMPLETED: &str = "COMPLETED";
pub(super) const COMPENSATED: &str = "COMPENSATED";
/// The resolution to which two processes' clocks are compared.
const EARLY: Duration = Duration::from_millis(2);

type Orders = BTreeSet<String>;

/// Checks the shop. Nothing wrong is an empty list.
pub(super) fn check(books: &Books, evidence: &Evidence, lease: Duration) -> Vec<Wrong> {
    broken(rules(books, evidence, lease))
}

fn rules(books: &Books, evidence: &Evidence, lease: Duration) -> Vec<(&'static str, Vec<String>)> {
    let orders = &books.orders;
    let (packers, couriers) = (Holds::of(books, Role::Packer), Holds::of(books, Role::Courier));
    let deploys = evidence.deploys.iter();
    vec![
        ("a committed order has all its effects", missing(orders, evidence)),
        ("what was rolled back or refused has no effect", undue(orders, evidence)),
        ("no effect is there twice", doubled(evidence, &packers)),
        ("steps take effect in their order", out_of_turn(evidence)),
        ("each customer's postings are in order", overtaken(evidence)),
        ("no reminder is early", early(evidence)),
        ("every saga is done, or undone if it was declined", sagas(orders, evidence)),
        ("the ordered outbox is empty", evidence.unpublished.clone()),
        ("no ordered record has failed by its own fault", evidence.blamed.clone()),
        ("no two couriers hold one record", holding(&couriers, lease)),
        ("no two packers hold one order", holding(&packers, lease)),
        ("the dead letters are the planted poison", dead_letters(orders, evidence)),
        ("the shop's queues are empty", evidence.left_over.clone()),
        (
            "only a deploy or a fault redelivers",
            deploys.clone().flat_map(|it| redelivered(books, it)).collect(),
        ),
        ("a deploy stalls no order", deploys.flat_map(|it| it.stalled.clone()).collect()),
    ]
}

/// Whether a committed order is to have that effect.
fn is_due(order: &str, effect: Effect) -> bool {
    let fate = Fate::of(order);
    match effect {
        Effect::Charged | Effect::Posted | Effect::Reserved => fate != Fate::Unbillable,
        Effect::Captured => !matches!(fate, Fate::Unbillable | Fate::Declined),
        Effect::Released => fate == Fate::Declined,
        Effect::Picked | Effect::Shipped => fate != Fate::Unpickable,
        Effect::Inspected => fate != Fate::Lethal,
        Effect::Scheduled | Effect::Reminded | Effect::Dispatched => true,
    }
}

/// The effects of these orders of which something is true.
fn effects_where<'a>(
    orders: impl IntoIterator<Item = &'a String>,
    is_wrong: impl Fn(&str, Effect) -> bool,
) -> Vec<String> {
    let mut cases = Vec::new();
    for order in orders {
        let wrong = Effect::value_variants().iter().filter(|effect| is_wrong(order, **effect));
        cases.extend(wrong.map(|effect| format!("{order}: {effect:?}")));
    }
    cases
}

pub(super) fn missing(orders: &Orders, evidence: &Evidence) -> Vec<String> {
    effects_where(orders, |order, effect| is_due(order, effect) && !evidence.has(order, effect))
}

/// The missing effects, except those that wait for a due time or for a crashing inspector.
pub(super) fn stalled(orders: &Orders, evidence: &Evidence) -> Vec<String> {
    effects_where(orders, |order, effect| {
        let may_wait = matches!(effect, Effect::Reminded | Effect::Inspected | Effect::Dispatched);
        !may_wait && is_due(order, effect) && !evidence.has(order, effect)
    })
}

/// Nothing is redelivered before the deploys, and during them at most once per replaced worker.
/// Inspectors are left out, because planted orders crash them.
fn redelivered(books: &Books, deploys: &Deploys) -> Vec<String> {
    let (mut counts, mut cases) = (BTreeMap::new(), Vec::new());
    for (life, lines) in books.lives.iter().filter(|(life, _)| life.role != Role::Inspector) {
        for line in lines.iter().filter(|it| it.deed == Deed::Redelivered && it.from < deploys.to) {
            let count: &mut usize = counts.entry(&line.ids).or_default();
            *count += 1;
            // The proxy may have doubled the message.
            if line.from < deploys.from || *count > 2 * deploy::ROUNDS * life.role.crew() {
                cases.push(format!("{}: redelivery {count}, to {}", line.ids.concat(), life.name));
            }
        }
    }
    cases
}

fn undue(orders: &Orders, evidence: &Evidence) -> Vec<String> {
    effects_where(evidence.journal.keys(), |order, effect| {
        evidence.has(order, effect) && !(orders.contains(order) && is_due(order, effect))
    })
}

fn doubled(evidence: &Evidence, packers: &Holds<'_>) -> Vec<String> {
    effects_where(evidence.journal.keys(), |order, effect| {
        let most = match effect {
            // At least once: the step behind each has to drop the copies.
            Effect::Picked | Effect::Scheduled => usize::MAX,
            Effect::Inspected | Effect::Dispatched => usize::MAX,
            // Idempotent, outside of a transaction.
            Effect::Shipped => allowed(packers.on(order), |hold| hold.was_cut_off_in_handler()),
            _ => 1,
        };
        evidence.entries(order, effect).count() > most
    })
}

fn out_of_turn(evidence: &Evidence) -> Vec<String> {
    effects_where(evidence.journal.keys(), |order, effect| {
        let before = match effect {
            Effect::Posted | Effect::Reserved => Effect::Charged,
            Effect::Captured | Effect::Released => Effect::Reserved,
            Effect::Shipped => Effect::Picked,
            _ => return false,
        };
        let first = |effect| evidence.entries(order, effect).next().map(|entry| entry.position);
        first(effect).is_some() && first(effect) < first(before)
    })
}

fn overtaken(evidence: &Evidence) -> Vec<String> {
    let mut postings = BTreeMap::new();
    for order in evidence.journal.keys() {
        let posted = evidence.entries(order, Effect::Posted);
        postings.extend(posted.map(|entry| (entry.position, (order, entry.number))));
    }
    let mut last = BTreeMap::new();
    let wrong = postings.into_values().filter_map(|(order, number)| {
        let before = last.insert(fate::customer(order), number).unwrap_or(0);
        (number != before + 1).then(|| format!("{order}: number {number} after {before}"))
    });
    wrong.collect()
}

fn early(evidence: &Evidence) -> Vec<String> {
    let is_early = |entry: &Entry| entry.moment.later(EARLY) < Moment(entry.number);
    let orders = evidence.journal.keys();
    orders
        .filter(|order| evidence.entries(order, Effect::Reminded).any(is_early))
        .cloned()
        .collect()
}

fn sagas(orders: &Orders, evidence: &Evidence) -> Vec<String> {
    let all: BTreeSet<&String> = orders.iter().chain(evidence.sagas.keys()).collect();
    let wrong = all.into_iter().filter_map(|order| {
        let due = match orders.contains(order).then(|| Fate::of(order)) {
            None | Some(Fate::Unbillable) => "none",
            Some(Fate::Declined) => COMPENSATED,
            Some(_) => COMPLETED,
        };
        let found = evidence.sagas.get(order).map_or("none", String::as_str);
        (found != due).then(|| format!("{order}: {found} instead of {due}"))
    });
    wrong.collect()
}

/// The ids of the poison, each with the queues of which one has to have it.
pub(super) fn planted(orders: &Orders) -> BTreeMap<String, Vec<String>> {
    let parked = routes::POSTINGS.map(|queue| format!("{queue}.parked"));
    let poison = orders.iter().filter_map(|order| match Fate::of(order) {
        Fate::Unbillable => Some((order.clone(), vec![format!("{}.dlq", routes::BILLING)])),
        Fate::Unpickable => Some((order.clone(), vec![format!("{}.dlq", routes::PICK)])),
        Fate::Garbled => Some((fate::garbled(order), parked.to_vec())),
        Fate::Lethal => Some((order.clone(), vec![format!("{}.dlq", routes::INSPECTION)])),
        Fate::Plain | Fate::Declined | Fate::Flaky => None,
    });
    poison.collect()
}

fn dead_letters(orders: &Orders, evidence: &Evidence) -> Vec<String> {
    let (mut planted, mut cases) = (planted(orders), Vec::new());
    for ((queue, id), reason) in &evidence.dead_letters {
        if planted.get(id).is_some_and(|queues| queues.contains(queue)) {
            planted.remove(id);
        } else {
            cases.push(format!("{id}: in {queue}: {reason}"));
        }
    }
    cases.extend(planted.into_keys().map(|id| format!("{id}: not set aside")));
    cases
}
