//! A consistent shop, and the rule that each corruption breaks.

use super::*;
use crate::{
    fleet::{Exit, Process},
    shop::Effect::*,
};

const LEASE: Duration = Duration::from_secs(1);
const NOW: u64 = 10_000_000;

struct Run {
    history: History,
    evidence: Evidence,
}

impl Run {
    /// One order of each kind and ending. `o-1`, `o-6`, `o-11` and `o-31` belong to the same customer.
    fn new() -> Self {
        let mut run = Self { history: History::default(), evidence: Evidence::default() };
        let approved = [Reserved, Booked, Authorized, Approved, ApprovalSeen];
        let waived = |rest: &[Effect]| [&approved[..], &[ReviewWaived], rest].concat();
        let reviewed = |rest: &[Effect]| [&approved[..], &[Reviewed, ReviewSeen], rest].concat();
        let refused = waived(&[CaptureRefused, MarkedRefused, Voided, Unbooked, Released]);
        let cancelled = |done: &[Effect], undone: &[Effect]| {
            [done, &[Cancelled, MarkedCancelled], undone].concat()
        };
        let sagas: [(&str, &[Effect], _); 12] = [
            ("o-1", &reviewed(&[Captured, Invoiced]), Some(COMPLETED)),
            (
                "o-2",
                &[Reserved, Booked, Approved, MarkedRefused, Unbooked, Released],
                Some(COMPENSATED),
            ),
            ("o-3", &[], None),
            ("o-4", &refused, Some(COMPENSATED)),
            ("o-5", &refused, Some(COMPENSATED)),
            ("o-6", &waived(&[Captured, Captured, Invoiced]), Some(COMPLETED)),
            // The booking was in doubt.
            ("o-9", &cancelled(&[Reserved, Approved], &[Unbooked, Released]), Some(COMPENSATED)),
            (
                "o-10",
                &cancelled(&[Reserved, Booked, Booked, Authorized], &[Unbooked, Voided, Released]),
                Some(COMPENSATED),
            ),
            // It was cancelled before its first step.
            ("o-11", &[Cancelled, MarkedCancelled, Approved, Reviewed], Some(COMPENSATED)),
            ("o-12", &reviewed(&[Captured]), Some(HALTED)),
            // Like `o-5`, but a fault interrupted its first capture.
            ("o-29", &waived(&[CaptureRefused]), Some(HALTED)),
            ("o-31", &reviewed(&[Captured, CaptureRefused]), Some(HALTED)),
        ];
        for (order, steps, saga) in sagas {
            run.history.orders.insert(order.to_owned());
            let billing: &[Effect] = if order == "o-3" { &[] } else { &[Charged, Posted] };
            let packing: &[Effect] =
                if order == "o-4" { &[] } else { &[Picked, Picked, Packed, Shipped] };
            let others = &[Scheduled, Reminded, Inspected, Dispatched];
            for effect in [billing, steps, packing, others].concat() {
                run.add(order, effect);
            }
            saga.into_iter().for_each(|status| run.saga(order, status));
            run.live(
                Role::Packer,
                &[&format!("1 2 claimed {order}"), &format!("3 4 done {order}")],
            );
        }
        run.evidence.deploys = Some(Deploys { from: Moment(10), to: Moment(20), stalled: vec![] });
        run.live(Role::Biller, &["11 11 redelivered billing/o-1/1"; 8]);
        run.live(Role::Biller, &["21 21 redelivered billing/o-1/1"]);
        let postings = [
            ("o-6", 2),
            ("o-9", 2),
            ("o-10", 2),
            ("o-11", 3),
            ("o-12", 2),
            ("o-29", 3),
            ("o-31", 4),
        ];
        for (order, number) in postings {
            run.entry(order, Posted).number = number;
        }
        for order in ["o-4", "o-29", "o-31"] {
            run.entry(order, CaptureRefused).number = 2;
        }
        for order in ["o-4", "o-5", "o-6", "o-29"] {
            run.entry(order, ReviewWaived).moment = Moment(NOW).later(REVIEW_TIMEOUT);
        }
        run.entry("o-1", Reminded).number = NOW;
        run.dead_letter_queues("billing.dlq", "o-3");
        run.dead_letter_queues("fulfilment.pick.dlq", "o-4");
        run.dead_letter_queues("postings.p1.parked", "o-5:garbled");
        run.dead_letter_queues("postings.p1.parked", "o-29:garbled");
        run
    }

    fn add(&mut self, order: &str, effect: Effect) {
        let position = self.evidence.journal.values().flatten().count() as i64;
        let entry = Entry { position, effect, number: 1, moment: Moment(NOW), shifted: false };
        self.evidence.journal.entry(order.to_owned()).or_default().push(entry);
    }

    fn remove(&mut self, order: &str, effect: Effect) {
        self.evidence.journal.get_mut(order).unwrap().retain(|entry| entry.effect != effect);
    }

    fn entry(&mut self, order: &str, effect: Effect) -> &mut Entry {
        let entries = self.evidence.journal.get_mut(order).unwrap();
        entries.iter_mut().find(|entry| entry.effect == effect).unwrap()
    }

    fn saga(&mut self, order: &str, status: &str) {
        self.evidence.sagas.insert(order.to_owned(), status.to_owned());
    }

    fn dead_letter_queues(&mut self, queue: &str, id: &str) {
        self.evidence.dead_letters.insert((queue.to_owned(), id.to_owned()), String::new());
    }

    fn live(&mut self, role: Role, ledger: &[&str]) {
        let process = Process { name: role.name().to_owned(), role, ending: Exit::Killed };
        self.history
            .processes
            .push((process, ledger.iter().map(|line| line.parse().unwrap()).collect()));
    }

    fn check(&self) -> Vec<Violation> {
        check(&self.history, &self.evidence, LEASE)
    }
}

#[test]
fn consistent_shop_breaks_no_rule() {
    assert_eq!(Run::new().check(), []);
}

#[test]
fn each_shop_rule_detects_corrupted_books() {
    type Spoil = fn(&mut Run);
    let cases: &[(&str, &str, Spoil)] = &[
        ("all its effects", "o-1: Shipped", |run| run.remove("o-1", Shipped)),
        ("all its effects", "o-2: Released", |run| run.remove("o-2", Released)),
        ("all its effects", "o-3: Reminded", |run| run.remove("o-3", Reminded)),
        ("all its effects", "o-6: Inspected", |run| run.remove("o-6", Inspected)),
        ("poison", "o-7: not set aside", |run| _ = run.history.orders.insert("o-7".to_owned())),
        ("has no effect", "x-1: Picked", |run| run.add("x-1", Picked)),
        ("has no effect", "o-3: Charged", |run| run.add("o-3", Charged)),
        ("has no effect", "o-2: Captured", |run| run.add("o-2", Captured)),
        // A cancelled saga undoes exactly what took effect, and never completes.
        ("all its effects", "o-10: Released", |run| run.remove("o-10", Released)),
        ("all its effects", "o-10: Unbooked", |run| run.remove("o-10", Unbooked)),
        ("all its effects", "o-10: Voided", |run| run.remove("o-10", Voided)),
        ("has no effect", "o-11: Released", |run| run.add("o-11", Released)),
        ("has no effect", "o-11: Unbooked", |run| run.add("o-11", Unbooked)),
        ("has no effect", "o-9: Voided", |run| run.add("o-9", Voided)),
        ("has no effect", "o-2: Voided", |run| run.add("o-2", Voided)),
        ("has no effect", "o-11: Captured", |run| run.add("o-11", Captured)),
        ("twice", "o-10: Released", |run| run.add("o-10", Released)),
        ("saga", "o-11: COMPLETED", |run| run.saga("o-11", COMPLETED)),
        ("saga", "o-11: COMPENSATED", |run| run.entry("o-11", Cancelled).number = 0),
        // The pivot and the hook.
        ("pivot has happened", "o-12: Released", |run| run.add("o-12", Released)),
        ("pivot has happened", "o-31: MarkedRefused", |run| run.add("o-31", MarkedRefused)),
        ("pivot has happened", "o-10: Voided", |run| run.add("o-10", Captured)),
        ("once per failure", "o-2: 2", |run| run.add("o-2", MarkedRefused)),
        ("once per failure", "o-11: 0", |run| run.remove("o-11", MarkedCancelled)),
        ("once per failure", "o-29: 1", |run| run.add("o-29", MarkedRefused)),
        ("before any undo", "o-2: Unbooked", |run| run.entry("o-2", MarkedRefused).position = 999),
        ("has no effect", "o-4: MarkedCancelled", |run| run.add("o-4", MarkedCancelled)),
        ("only doubt", "o-2", |run| run.saga("o-2", HALTED)),
        ("only doubt", "o-4", |run| run.saga("o-4", HALTED)),
        ("only doubt", "o-5", |run| run.saga("o-5", HALTED)),
        ("saga", "o-6: HALTED", |run| run.saga("o-6", HALTED)),
        ("saga", "o-29: COMPENSATED", |run| run.saga("o-29", COMPENSATED)),
        // A wait ends by its event if that was in time, and otherwise by its timeout.
        ("has no effect", "o-1: ReviewWaived", |run| run.add("o-1", ReviewWaived)),
        ("has no effect", "o-1: ReviewSeen", |run| run.entry("o-1", Reviewed).number = 0),
        ("has no effect", "o-10: ApprovalSeen", |run| run.add("o-10", ApprovalSeen)),
        ("twice", "o-1: ApprovalSeen", |run| run.add("o-1", ApprovalSeen)),
        ("twice", "o-1: Packed", |run| run.add("o-1", Packed)),
        ("twice", "o-1: Charged", |run| run.add("o-1", Charged)),
        ("twice", "o-1: Shipped", |run| run.add("o-1", Shipped)),
        ("twice", "o-1: Reminded", |run| run.add("o-1", Reminded)),
        ("in their order", "o-1: Packed", |run| run.entry("o-1", Packed).position = 0),
        ("in their order", "o-1: Shipped", |run| run.entry("o-1", Packed).position = 999),
        ("in their order", "o-2: Released", |run| run.entry("o-2", Unbooked).position = 999),
        ("in their order", "o-11: Booked", |run| run.add("o-11", Booked)),
        ("times out early", "o-4", |run| run.entry("o-4", ReviewWaived).moment = Moment(NOW)),
        ("postings", "o-6: number 2 after 0", |run| run.entry("o-1", Posted).position = 999),
        ("reminder is early", "o-1", |run| run.entry("o-1", Reminded).number = NOW + 100_000),
        ("saga", "o-1: WAITING", |run| run.saga("o-1", "WAITING")),
        ("saga", "o-1: COMPENSATED", |run| run.saga("o-1", COMPENSATED)),
        ("saga", "x-1: COMPLETED", |run| run.saga("x-1", COMPLETED)),
        ("saga", "o-2: none", |run| run.evidence.sagas.clear()),
        ("outbox", "o-1", |run| run.evidence.unpublished.push("o-1".to_owned())),
        ("own fault", "o-1", |run| run.evidence.failed.push("o-1".to_owned())),
        ("couriers", "o-1", |run| run.live(Role::Courier, &["1 2 claimed o-1", "3 4 claimed o-1"])),
        ("packers", "o-1", |run| run.live(Role::Packer, &["5 6 claimed o-1"])),
        ("poison", "o-1: in bank.dlq", |run| run.dead_letter_queues("bank.dlq", "o-1")),
        ("poison", "o-4: in billing.dlq", |run| run.dead_letter_queues("billing.dlq", "o-4")),
        ("poison", "o-5:garbled: not set aside", |run| run.evidence.dead_letters.clear()),
        ("queues", "bank", |run| run.evidence.left_over.push("bank: 1".to_owned())),
        ("redelivers", "bank/o-2/1", |run| run.live(Role::Payer, &["9 9 redelivered bank/o-2/1"])),
        ("redelivers", "billing/o-1/1: redelivery 9", |run| {
            run.live(Role::Biller, &["12 12 redelivered billing/o-1/1"]);
        }),
        ("stalls", "o-1: Shipped", |run| {
            run.remove("o-1", Shipped);
            let stalled = stalled(&run.history.orders, &run.evidence);
            run.evidence.deploys.as_mut().unwrap().stalled = stalled;
        }),
    ];
    let mut failed = BTreeSet::new();
    for (rule, case, spoil) in cases {
        let mut run = Run::new();
        spoil(&mut run);
        let violations =
            run.check().into_iter().find(|violations| violations.rule.contains(rule)).expect(rule);
        assert!(
            violations.cases.iter().any(|found| found.starts_with(case)),
            "{case}: {violations:?}"
        );
        failed.insert(violations.rule);
    }
    let all = rules(&History::default(), &Evidence::default(), LEASE);
    assert_eq!(failed, all.into_iter().map(|(rule, _)| rule).collect());
}
