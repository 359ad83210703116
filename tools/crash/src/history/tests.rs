//! A hand-built history, and the rule that each corruption breaks.

use std::time::Duration;

use super::{History, Holds, OutboxRow, Violation, check};
use crate::{
    fleet::{Exit, Process},
    role::{CrashPoint, Role},
};

/// One second. Ledgers count microseconds.
const LEASE: Duration = Duration::from_micros(1_000_000);

/// Two orders whose first relay and consumer were interrupted. The records were published twice and
/// one handler ran twice, which is allowed.
fn history() -> History {
    let mut history = History::default();
    let mut live = |name: &str, role, ending, ledger: &str| {
        let process = Process { name: name.to_owned(), role, ending };
        let lines = ledger.lines().map(|line| line.trim().parse().unwrap()).collect();
        history.processes.push((process, lines));
    };
    live(
        "writer-1.1",
        Role::Writer,
        Exit::Closed,
        "1 1 began a b t
         50 1 scheduled a
         2 2 committed a b t
         3 3 doomed x
         4 4 cancelled t
         300 300 not-cancelled a",
    );
    live(
        "relay-1.1",
        Role::Relay,
        Exit::Killed,
        "100 200 claimed a b
         300200 300300 renewed a b",
    );
    live(
        "relay-2.1",
        Role::Relay,
        Exit::Closed,
        "1300250 1300400 claimed a b
         1300500 1300600 done a b",
    );
    live(
        "consumer-1.1",
        Role::Consumer,
        Exit::Died(CrashPoint::BeforeConfirm),
        "100 200 claimed a
         210 210 handling a
         220 220 handled a",
    );
    live(
        "consumer-2.1",
        Role::Consumer,
        Exit::Closed,
        "300 400 claimed b
         410 410 handling b
         420 420 handled b
         430 440 done b
         1000200 1000300 claimed a
         1000310 1000310 handling a
         1000320 1000320 handled a
         1000330 1000340 done a",
    );
    for id in ["a", "b"] {
        history.orders.insert(id.to_owned());
        let row = OutboxRow { is_published: true, attempts: 0, last_error: String::new() };
        history.outbox.insert(id.to_owned(), row);
        history.keys.insert(id.to_owned(), "CONFIRMED".to_owned());
        history.copies.insert(id.to_owned(), 2);
    }
    history.effects.extend([("a".to_owned(), 2), ("b".to_owned(), 1)]);
    history.left_over.insert("work".to_owned(), 0);
    history
}

impl History {
    /// Replaces a line in a process's ledger.
    fn rewrite(&mut self, process: &str, old: &str, new: &str) {
        let (_, lines) =
            self.processes.iter_mut().find(|(known, _)| known.name == process).unwrap();
        let line = lines.iter_mut().find(|line| line.to_string() == old).unwrap();
        *line = new.parse().unwrap();
    }

    fn end(&mut self, process: &str, ending: Exit) {
        self.processes.iter_mut().find(|(known, _)| known.name == process).unwrap().0.ending =
            ending;
    }
}

#[test]
fn consistent_books_break_no_rule() {
    assert_eq!(check(&history(), LEASE), []);
}

#[test]
fn corrupted_books_name_rule_and_order() {
    type Spoil = fn(&mut History);
    let cases: [(&str, &str, Spoil); 25] = [
        ("claimed before it is due", "a", |history| {
            history.rewrite("writer-1.1", "50 1 scheduled a", "201 1 scheduled a");
        }),
        ("cancelled until it is due", "a", |history| {
            history.rewrite("writer-1.1", "300 300 not-cancelled a", "49 49 not-cancelled a");
        }),
        ("nothing else is at the broker", "t", |history| {
            history.copies.insert("t".to_owned(), 1);
        }),
        ("committed is in the database", "b", |history| {
            history.orders.remove("b");
        }),
        ("rolled back is not in the database", "x", |history| {
            history.orders.insert("x".to_owned());
        }),
        ("there together", "a b", |history| {
            history.orders.remove("b");
        }),
        ("every record its order", "b", |history| {
            history.outbox.remove("b");
        }),
        ("marked as published", "a", |history| {
            history.outbox.get_mut("a").unwrap().is_published = false;
        }),
        ("by its own fault", "a: unroutable", |history| {
            let row = history.outbox.get_mut("a").unwrap();
            (row.attempts, row.last_error) = (1, "unroutable".to_owned());
        }),
        ("every record is at the broker", "a", |history| {
            history.copies.remove("a");
        }),
        ("nothing else is at the broker", "x", |history| {
            history.copies.insert("x".to_owned(), 1);
        }),
        ("more copies", "a: 3 copies, and 2", |history| {
            history.copies.insert("a".to_owned(), 3);
        }),
        // Without an interrupted relay, the duplicate is unexplained.
        ("more copies", "a: 2 copies, and 1", |history| {
            history.processes.retain(|(process, _)| process.name != "relay-1.1");
        }),
        ("hold one record", "a: relay-2.1 got it 999.8ms before", |history| {
            history.rewrite(
                "relay-2.1",
                "1300250 1300400 claimed a b",
                "300350 300400 claimed a b",
            );
        }),
        ("hold one record", "b: relay-1.1 was done with it", |history| {
            history.rewrite("relay-1.1", "300200 300300 renewed a b", "300200 300300 done a b");
        }),
        ("a relay that ended in order", "a: relay-1.1", |history| {
            history.end("relay-1.1", Exit::Closed);
        }),
        ("hold one order", "a: consumer-2.1 got it", |history| {
            history.rewrite("consumer-2.1", "1000200 1000300 claimed a", "500 600 claimed a");
        }),
        ("a consumer that ended in order", "a: consumer-1.1", |history| {
            history.end("consumer-1.1", Exit::Closed);
        }),
        ("every order has its effect", "a", |history| {
            history.effects.remove("a");
        }),
        ("nothing else has an effect", "x", |history| {
            history.effects.insert("x".to_owned(), 1);
        }),
        ("an effect is doubled", "b: 2 effects, and 1", |history| {
            history.effects.insert("b".to_owned(), 2);
        }),
        // The first consumer released the order before its handler ran.
        ("an effect is doubled", "a: 2 effects, and 1", |history| {
            history.rewrite("consumer-1.1", "210 210 handling a", "210 210 giving-back a");
        }),
        ("confirmed as handled", "a", |history| {
            history.keys.remove("a");
        }),
        ("confirmed as handled", "b: CLAIMED", |history| {
            history.keys.insert("b".to_owned(), "CLAIMED".to_owned());
        }),
        ("left in the queues", "work: 2", |history| {
            history.left_over.insert("work".to_owned(), 2);
        }),
    ];
    for (rule, case, spoil) in cases {
        let mut history = history();
        spoil(&mut history);
        let violations = check(&history, LEASE);
        let names = |violations: &Violation| {
            violations.rule.contains(rule)
                && violations.cases.iter().any(|found| found.starts_with(case))
        };
        assert!(violations.iter().any(names), "{rule} / {case}: {violations:?}");
    }
}

#[test]
fn lapsed_lease_is_counted_and_excuses_duplicate() {
    let mut history = history();
    history.end("relay-1.1", Exit::Closed);
    history.rewrite("relay-1.1", "300200 300300 renewed a b", "1300500 1300550 done a b");
    let relays = Holds::of(&history, Role::Relay);
    assert_eq!(relays.lapses(), 2);
    assert_eq!(check(&history, LEASE), []);
}

#[test]
fn own_claim_takeover_must_finish_both_runs() {
    for (done, broken) in [("done a a", 0), ("done a", 1)] {
        let mut history = history();
        let (_, first) = history.processes.remove(3);
        history.processes[3].1.splice(..0, first);
        history.rewrite(
            "consumer-2.1",
            "1000330 1000340 done a",
            &format!("1000330 1000340 {done}"),
        );
        let violations = check(&history, LEASE);
        assert_eq!(violations.len(), broken, "{violations:?}");
        assert!(
            violations.iter().all(|violations| violations.rule.ends_with("holds nothing")),
            "{violations:?}"
        );
    }
}

#[test]
fn late_logged_claim_of_paused_relay_is_no_fault() {
    for (from, faults) in [(100, 0), (400_000, 2)] {
        let mut history = history();
        history.rewrite("relay-1.1", "100 200 claimed a b", &format!("{from} 1400000 claimed a b"));
        history.rewrite("relay-1.1", "300200 300300 renewed a b", "1400100 1400200 done a b");
        assert_eq!(Holds::of(&history, Role::Relay).faults(LEASE).len(), faults);
    }
}

#[test]
fn renewal_after_lease_expiry_proves_no_hold() {
    for (at, faults) in [(1_100_000, 0), (900_000, 2)] {
        let mut history = history();
        history.rewrite(
            "relay-1.1",
            "300200 300300 renewed a b",
            &format!("{at} {at} renewed a b"),
        );
        assert_eq!(Holds::of(&history, Role::Relay).faults(LEASE).len(), faults);
    }
}

#[test]
fn waits_and_windows_are_counted_from_the_ledgers() {
    let history = history();
    let relays = Holds::of(&history, Role::Relay);
    // Measured from the expiry of the last renewal.
    assert_eq!(relays.longest_wait_after_kill(LEASE), Duration::from_micros(200));
    assert_eq!(Holds::of(&history, Role::Consumer).window(), Duration::from_micros(20));
}
