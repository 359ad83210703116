//! The shop's invariants, checked after a chaos run in addition to the common ones.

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
    expected::{Expected, expected, is_left_in_doubt, is_refused},
};
use crate::{
    history::{History, Holds, Violation, allowed, broken, lease_violations},
    ledger::{Event, Moment},
    role::Role,
    shop::{
        Effect,
        order_kind::{self, Ending, OrderKind},
        payment::REVIEW_TIMEOUT,
        routes,
    },
};

pub(super) const COMPLETED: &str = "COMPLETED";
pub(super) const COMPENSATED: &str = "COMPENSATED";
pub(super) const HALTED: &str = "HALTED";
const UNRESOLVED: &str = "UNRESOLVED";
const HOOKS: [Effect; 2] = [Effect::MarkedRefused, Effect::MarkedCancelled];
const UNDOS: [Effect; 3] = [Effect::Voided, Effect::Unbooked, Effect::Released];
/// The resolution to which two processes' clocks are compared.
const EARLY: Duration = Duration::from_millis(2);

type Orders = BTreeSet<String>;

/// Returns the violations of the shop's invariants.
pub(super) fn check(history: &History, evidence: &Evidence, lease: Duration) -> Vec<Violation> {
    broken(rules(history, evidence, lease))
}

fn rules(
    history: &History,
    evidence: &Evidence,
    lease: Duration,
) -> Vec<(&'static str, Vec<String>)> {
    let orders = &history.orders;
    let (packers, couriers) = (Holds::of(history, Role::Packer), Holds::of(history, Role::Courier));
    let deploys = evidence.deploys.iter();
    vec![
        ("a committed order has all its effects", missing(orders, evidence)),
        ("what was rolled back or refused has no effect", undue(orders, evidence)),
        ("no effect is there twice", doubled(evidence, &packers)),
        ("steps take effect in their order", out_of_order(evidence)),
        ("each customer's postings are in order", overtaken(evidence)),
        ("no reminder is early", early(evidence)),
        ("no wait times out early", timed_out_early(evidence)),
        ("every saga completes, compensates or halts as planted", sagas(orders, evidence)),
        ("nothing is undone once the pivot has happened", undone_past_pivot(evidence)),
        ("the hook commits once per failure", miscounted_hooks(evidence)),
        ("the hook commits before any undo", undone_before_hook(evidence)),
        ("only doubt halts an instance before its pivot succeeds", halted_without_doubt(evidence)),
        ("the ordered outbox is empty", evidence.unpublished.clone()),
        ("no ordered record has failed by its own fault", evidence.failed.clone()),
        ("no two couriers hold one record", lease_violations(&couriers, lease)),
        ("no two packers hold one order", lease_violations(&packers, lease)),
        ("the dead letters are the planted poison", dead_letters(orders, evidence)),
        ("the shop's queues are empty", evidence.left_over.clone()),
        (
            "only a deploy or a fault redelivers",
            deploys.clone().flat_map(|it| redelivered(history, it)).collect(),
        ),
        ("a deploy stalls no order", deploys.flat_map(|it| it.stalled.clone()).collect()),
    ]
}

/// Whether a saga with this status still has work to do.
pub(super) fn is_running(status: &str) -> bool {
    ![COMPLETED, COMPENSATED, UNRESOLVED, HALTED].contains(&status)
}

fn is_missing(order: &str, effect: Effect, evidence: &Evidence) -> bool {
    expected(order, effect, evidence) == Expected::Required && !evidence.has(order, effect)
}

/// Lists the order and effect pairs for which `is_wrong` holds.
fn effects_where<'a>(
    orders: impl IntoIterator<Item = &'a String>,
    is_wrong: impl Fn(&str, Effect) -> bool,
) -> Vec<String> {
    let mut cases = Vec::new();
    for order in orders {
        let violations = Effect::value_variants().iter().filter(|effect| is_wrong(order, **effect));
        cases.extend(violations.map(|effect| format!("{order}: {effect:?}")));
    }
    cases
}

pub(super) fn missing(orders: &Orders, evidence: &Evidence) -> Vec<String> {
    effects_where(orders, |order, effect| is_missing(order, effect, evidence))
}

/// The missing effects, except those that wait for a due time or for a crashing inspector.
pub(super) fn stalled(orders: &Orders, evidence: &Evidence) -> Vec<String> {
    effects_where(orders, |order, effect| {
        let may_wait = matches!(effect, Effect::Reminded | Effect::Inspected | Effect::Dispatched);
        !may_wait && is_missing(order, effect, evidence)
    })
}

/// Nothing is redelivered before the deploys, and during them at most once per replaced worker.
/// Inspectors are left out, because planted orders crash them.
fn redelivered(history: &History, deploys: &Deploys) -> Vec<String> {
    let (mut counts, mut cases) = (BTreeMap::new(), Vec::new());
    for (process, lines) in
        history.processes.iter().filter(|(process, _)| process.role != Role::Inspector)
    {
        for line in lines.iter().filter(|it| it.event == Event::Redelivered && it.from < deploys.to)
        {
            let count: &mut usize = counts.entry(&line.ids).or_default();
            *count += 1;
            // The proxy may have doubled the message.
            if line.from < deploys.from || *count > 2 * deploy::ROUNDS * process.role.replicas() {
                cases.push(format!(
                    "{}: redelivery {count}, to {}",
                    line.ids.concat(),
                    process.name
                ));
            }
        }
    }
    cases
}

fn undue(orders: &Orders, evidence: &Evidence) -> Vec<String> {
    effects_where(evidence.journal.keys(), |order, effect| {
        let is_forbidden = expected(order, effect, evidence) == Expected::Forbidden;
        evidence.has(order, effect) && (is_forbidden || !orders.contains(order))
    })
}

fn doubled(evidence: &Evidence, packers: &Holds<'_>) -> Vec<String> {
    effects_where(evidence.journal.keys(), |order, effect| {
        let most = match effect {
            // These are at least once. Any later step must deduplicate.
            Effect::Picked | Effect::Scheduled => usize::MAX,
            Effect::Inspected | Effect::Dispatched => usize::MAX,
            Effect::Booked | Effect::Unbooked | Effect::Authorized | Effect::Voided => usize::MAX,
            Effect::Captured | Effect::CaptureRefused => usize::MAX,
            // Idempotent, outside of a transaction.
            Effect::Shipped => allowed(packers.on(order), |hold| hold.was_interrupted_in_handler()),
            _ => 1,
        };
        evidence.entries(order, effect).count() > most
    })
}

fn out_of_order(evidence: &Evidence) -> Vec<String> {
    effects_where(evidence.journal.keys(), |order, effect| {
        let first = |effect| evidence.entries(order, effect).next().map(|entry| entry.position);
        let Some(position) = first(effect) else { return false };
        let before = match effect {
            Effect::Posted | Effect::Reserved => Effect::Charged,
            Effect::Booked | Effect::Unbooked => Effect::Reserved,
            Effect::Authorized => Effect::Booked,
            Effect::ApprovalSeen => Effect::Authorized,
            Effect::ReviewSeen | Effect::ReviewWaived => Effect::ApprovalSeen,
            Effect::Captured if first(Effect::ReviewSeen).is_some() => Effect::ReviewSeen,
            Effect::Captured => Effect::ReviewWaived,
            Effect::Invoiced => Effect::Captured,
            // Compensations run in reverse.
            Effect::Released if first(Effect::Unbooked).is_some() => Effect::Unbooked,
            Effect::Released => Effect::Reserved,
            Effect::Packed => Effect::Picked,
            Effect::Shipped => Effect::Packed,
            _ => return false,
        };
        first(before).is_none_or(|earlier| position < earlier)
    })
}

fn overtaken(evidence: &Evidence) -> Vec<String> {
    let mut postings = BTreeMap::new();
    for order in evidence.journal.keys() {
        let posted = evidence.entries(order, Effect::Posted);
        postings.extend(posted.map(|entry| (entry.position, (order, entry.number))));
    }
    let mut last = BTreeMap::new();
    let violations = postings.into_values().filter_map(|(order, number)| {
        let before = last.insert(order_kind::customer(order), number).unwrap_or(0);
        (number != before + 1).then(|| format!("{order}: number {number} after {before}"))
    });
    violations.collect()
}

fn early(evidence: &Evidence) -> Vec<String> {
    let is_early = |entry: &Entry| entry.moment.later(EARLY) < Moment(entry.number);
    let orders = evidence.journal.keys();
    orders
        .filter(|order| evidence.entries(order, Effect::Reminded).any(is_early))
        .cloned()
        .collect()
}

/// The wait for the review begins after the approval was seen.
fn timed_out_early(evidence: &Evidence) -> Vec<String> {
    let is_early = |order: &&String| {
        let moment = |effect| evidence.entries(order, effect).next().map(|entry| entry.moment);
        let wait = moment(Effect::ApprovalSeen).zip(moment(Effect::ReviewWaived));
        wait.is_some_and(|(from, to)| to.later(EARLY) < from.later(REVIEW_TIMEOUT))
    };
    evidence.journal.keys().filter(is_early).cloned().collect()
}

fn sagas(orders: &Orders, evidence: &Evidence) -> Vec<String> {
    let all: BTreeSet<&String> = orders.iter().chain(evidence.sagas.keys()).collect();
    let violations = all.into_iter().filter_map(|order| {
        let due = match orders.contains(order).then(|| OrderKind::of(order)) {
            None | Some(OrderKind::Unbillable) => "none",
            Some(_) if is_refused(order, evidence) => COMPENSATED,
            Some(_) if evidence.came_in_time(order, Effect::Cancelled) => COMPENSATED,
            Some(_) if is_left_in_doubt(order, evidence) => HALTED,
            Some(_) if Ending::of(order) == Ending::NoInvoice => HALTED,
            Some(_) => COMPLETED,
        };
        let found = evidence.sagas.get(order).map_or("none", String::as_str);
        (found != due).then(|| format!("{order}: {found} instead of {due}"))
    });
    violations.collect()
}

fn undone_past_pivot(evidence: &Evidence) -> Vec<String> {
    let captured = evidence.journal.keys().filter(|order| evidence.has(order, Effect::Captured));
    effects_where(captured, |order, effect| {
        (HOOKS.contains(&effect) || UNDOS.contains(&effect)) && evidence.has(order, effect)
    })
}

fn hooks<'a>(order: &'a str, evidence: &'a Evidence) -> impl Iterator<Item = &'a Entry> {
    HOOKS.into_iter().flat_map(move |hook| evidence.entries(order, hook))
}

fn miscounted_hooks(evidence: &Evidence) -> Vec<String> {
    let violations = evidence.sagas.iter().filter_map(|(order, status)| {
        let has_failed = [COMPENSATED, UNRESOLVED].contains(&status.as_str());
        let commits = hooks(order, evidence).count();
        (commits != usize::from(has_failed)).then(|| format!("{order}: {commits} while {status}"))
    });
    violations.collect()
}

fn undone_before_hook(evidence: &Evidence) -> Vec<String> {
    effects_where(evidence.journal.keys(), |order, effect| {
        let is_early =
            |undo: &Entry| hooks(order, evidence).all(|hook| undo.position < hook.position);
        UNDOS.contains(&effect) && evidence.entries(order, effect).any(is_early)
    })
}

/// Judges by what the bank has seen, because the doubt that the saga stores is under test.
fn halted_without_doubt(evidence: &Evidence) -> Vec<String> {
    let may_halt =
        |order: &str| evidence.has(order, Effect::Captured) || is_left_in_doubt(order, evidence);
    let violations =
        evidence.sagas.iter().filter(|(order, status)| *status == HALTED && !may_halt(order));
    violations.map(|(order, _)| order.clone()).collect()
}

/// Returns the id of each poison message, and the queues in one of which it must end.
pub(super) fn planted(orders: &Orders) -> BTreeMap<String, Vec<String>> {
    let parked = routes::PARTITIONS.map(|queue| format!("{queue}.parked"));
    let poison = orders.iter().filter_map(|order| match OrderKind::of(order) {
        OrderKind::Unbillable => Some((order.clone(), vec![format!("{}.dlq", routes::BILLING)])),
        OrderKind::Unpickable => Some((order.clone(), vec![format!("{}.dlq", routes::PICK)])),
        OrderKind::Garbled => Some((order_kind::garbled(order), parked.to_vec())),
        OrderKind::Lethal => Some((order.clone(), vec![format!("{}.dlq", routes::INSPECTION)])),
        _ => None,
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
