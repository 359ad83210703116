//! The writers' transactions, and the seeded generator that varies their shape.

use std::time::Duration;

use fastrand::Rng;

use crate::entities;

/// The number of transactions that one writer runs concurrently.
const SESSIONS: usize = 4;
const MAX_EVENTS: usize = 5;
const MAX_ENTITIES: usize = 3;
/// Longer than the relays' poll interval, so that claims fall inside open transactions.
const MAX_PAUSE_MILLIS: u64 = 100;
/// Short enough that cancellations race with the relay.
const MAX_TIMER_MILLIS: u64 = 1_500;

/// The intended outcome of a transaction or savepoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent {
    Commit,
    RollBack,
}

/// An order to save together with its outbox record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewOrder {
    pub(crate) id: String,
    pub(crate) key: Option<String>,
    pub(crate) delay: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Locks an entity's row.
    Lock(String),
    /// Calls `add` for one order, and otherwise `add_all`.
    Add(Vec<NewOrder>),
    /// The same inside a savepoint.
    Savepoint(Vec<NewOrder>, Intent),
    /// Cancels a delayed record and, if that succeeds, deletes its order.
    Cancel(String),
    Pause(Duration),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) steps: Vec<Step>,
    pub(crate) intent: Intent,
}

impl Transaction {
    /// The orders that should have this outcome.
    pub(crate) fn orders(&self, outcome: Intent) -> Vec<&NewOrder> {
        let added = self.steps.iter().filter_map(|step| match step {
            Step::Savepoint(orders, Intent::RollBack) => Some((orders, Intent::RollBack)),
            Step::Add(orders) | Step::Savepoint(orders, _) => Some((orders, self.intent)),
            Step::Lock(_) | Step::Cancel(_) | Step::Pause(_) => None,
        });
        added.filter(|(_, intent)| *intent == outcome).flat_map(|(orders, _)| orders).collect()
    }

    pub(crate) fn ids(&self, outcome: Intent) -> Vec<&str> {
        self.orders(outcome).into_iter().map(|order| &*order.id).collect()
    }
}

/// Generates one writer's transactions.
pub(crate) struct Workload {
    writer: String,
    /// The relays' batch size, which a burst exceeds.
    batch: usize,
    random: Rng,
    orders: usize,
    /// The delayed records of earlier rounds, newest last.
    timers: Vec<String>,
}

impl Workload {
    pub(crate) fn new(writer: &str, batch: usize, random: Rng) -> Self {
        Self { writer: writer.to_owned(), batch, random, orders: 0, timers: Vec::new() }
    }

    /// One to four orders without keys, added in one call.
    pub(crate) fn plain(&mut self) -> Transaction {
        let orders = (0..self.random.usize(1..=4)).map(|_| self.order(None)).collect();
        Transaction { steps: vec![Step::Add(orders)], intent: self.roll_back_one_in(6) }
    }

    /// Transactions to run concurrently.
    pub(crate) fn round(&mut self) -> Vec<Transaction> {
        let mut round: Vec<_> = (0..SESSIONS).map(|_| self.command()).collect();
        if self.one_in(2) {
            round.push(self.burst());
        }
        let committed = round.iter().flat_map(|transaction| transaction.orders(Intent::Commit));
        self.timers.extend(committed.filter(|it| it.delay.is_some()).map(|it| it.id.clone()));
        round
    }

    /// A few events of a few entities.
    fn command(&mut self) -> Transaction {
        let keys = entities::pick(self.random.usize(1..=MAX_ENTITIES), &mut self.random);
        let mut steps: Vec<Step> = keys.iter().cloned().map(Step::Lock).collect();
        if self.one_in(6) {
            steps.extend(self.timers.pop().map(Step::Cancel));
        }
        let mut left = self.random.usize(..=MAX_EVENTS);
        while left > 0 {
            let count = if self.one_in(4) { self.random.usize(..=left) } else { 1 };
            left -= count;
            let orders = (0..count).map(|_| self.event(&keys)).collect();
            steps.push(match self.one_in(6) {
                true => Step::Savepoint(orders, self.roll_back_one_in(2)),
                false => Step::Add(orders),
            });
            if self.one_in(2) {
                steps.push(self.pause());
            }
        }
        // A late commit.
        if !self.one_in(4) {
            steps.push(self.pause());
        }
        Transaction { steps, intent: self.roll_back_one_in(8) }
    }

    /// Two or three batches of records: the events of some entities, or an unrelated import.
    fn burst(&mut self) -> Transaction {
        let size = self.random.usize(self.batch + 1..=3 * self.batch);
        let mut steps = vec![self.pause()];
        let orders = if self.one_in(8) {
            let keys = entities::pick(MAX_ENTITIES, &mut self.random);
            steps.extend(keys.iter().cloned().map(Step::Lock));
            (0..size).map(|_| self.event(&keys)).collect()
        } else {
            (0..size).map(|_| self.imported()).collect()
        };
        steps.push(Step::Add(orders));
        Transaction { steps, intent: self.roll_back_one_in(8) }
    }

    fn event(&mut self, keys: &[String]) -> NewOrder {
        let key = self.random.choice(keys).cloned();
        let mut order = self.order(key);
        if self.one_in(10) {
            order.id = entities::timer_order(&self.writer, self.orders);
            order.delay = Some(Duration::from_millis(self.random.u64(1..=MAX_TIMER_MILLIS)));
        }
        order
    }

    /// An order with a key of its own, or none.
    fn imported(&mut self) -> NewOrder {
        let order = self.order(None);
        NewOrder { key: (!self.one_in(16)).then(|| order.id.clone()), ..order }
    }

    fn order(&mut self, key: Option<String>) -> NewOrder {
        self.orders += 1;
        NewOrder { id: format!("{}-{:05}", self.writer, self.orders), key, delay: None }
    }

    fn pause(&mut self) -> Step {
        Step::Pause(Duration::from_millis(self.random.u64(..=MAX_PAUSE_MILLIS)))
    }

    fn roll_back_one_in(&mut self, n: u8) -> Intent {
        if self.one_in(n) { Intent::RollBack } else { Intent::Commit }
    }

    fn one_in(&mut self, n: u8) -> bool {
        self.random.u8(..n) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: usize = 25;

    fn generate(seed: u64) -> Vec<Transaction> {
        let mut workload = Workload::new("writer", BATCH, Rng::with_seed(seed));
        (0..50).flat_map(|_| workload.round()).collect()
    }

    #[test]
    fn seed_determines_transactions() {
        assert_eq!(generate(1), generate(1));
        assert_ne!(generate(1), generate(2));
    }

    #[test]
    fn short_workload_has_every_shape() {
        for all in (0..20).map(generate) {
            for size in 0..=MAX_EVENTS {
                assert!(all.iter().any(|it| it.ids(Intent::Commit).len() == size), "{size}");
            }
            assert!(all.iter().any(|it| it.intent == Intent::RollBack));
            let has = |shape: fn(&[Step]) -> bool| {
                all.iter().any(|it| (0..it.steps.len()).any(|from| shape(&it.steps[from..])))
            };
            assert!(has(|it| matches!(it, [Step::Lock(_), Step::Lock(_), Step::Lock(_), ..])));
            assert!(has(|it| matches!(it, [Step::Add(_), Step::Add(_)])));
            assert!(has(|it| matches!(it, [Step::Pause(_), Step::Add(_), Step::Pause(_)])));
            assert!(has(|it| matches!(it, [Step::Add(burst)] if burst.len() > 2 * BATCH)));
            assert!(has(|it| matches!(it, [Step::Savepoint(_, Intent::Commit), ..])));
            assert!(has(|it| matches!(it, [Step::Savepoint(_, Intent::RollBack), ..])));
            assert!(has(|it| matches!(it, [Step::Cancel(_), ..])));
        }
    }
}
