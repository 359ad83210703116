//! Seeded fault injection.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use fastrand::Rng;
use tokio::time::Instant;

use super::state::{Id, QueueName, State};
use crate::transport::Outgoing;

/// The longest that a reordered message is held back, in milliseconds.
const MAX_DELAY: u64 = 20;

/// The probability of each fault.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FaultRates {
    pub(crate) duplicate: f64,
    pub(crate) reorder: f64,
    pub(crate) lost_confirm: f64,
    pub(crate) crash: f64,
    pub(crate) rerun: f64,
    pub(crate) batch: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Fault {
    Duplicate,
    Reorder,
    LostConfirm,
    Crash,
    Rerun,
    Batch,
}

#[derive(Default)]
pub(super) struct Injector {
    pub(super) rates: FaultRates,
    seed: u64,
    /// One generator per fault and queue, so that the timing between queues changes no decision.
    generators: HashMap<(Fault, QueueName), Rng>,
    /// A fault strikes a message id once per queue. Otherwise the copies that a consumer makes to
    /// recover from it could multiply without end.
    struck: HashSet<(Fault, QueueName, String)>,
    /// Reordered messages, by the time at which they enter their queue.
    pub(super) delayed: BTreeMap<(Instant, Id), (QueueName, Arc<Outgoing>)>,
    /// The faults so far, for a failing test's report.
    pub(super) log: Vec<String>,
}

impl Injector {
    pub(super) fn new(rates: FaultRates, seed: u64) -> Self {
        Self { rates, seed, ..Self::default() }
    }

    /// Decides whether a message meets a fault, and logs it if so.
    pub(super) fn strikes(&mut self, fault: Fault, queue: &QueueName, message: &Outgoing) -> bool {
        let id = message.properties.message_id.as_deref().unwrap_or_default();
        let key = &*message.routing_key;
        self.decide(fault, queue, id, || {
            format!("message {id:?} (routing key {key:?}, queue {queue:?})")
        })
    }

    /// The same for a handler or saga step, which takes the place of the queue.
    pub(super) fn reruns(&mut self, function: &str, id: &str) -> bool {
        self.decide(Fault::Rerun, &function.into(), id, || format!("{function} for {id:?}"))
    }

    /// Decides whether the consumer of a queue waits for messages to share a transaction.
    pub(super) fn batches(&mut self, queue: &str) -> bool {
        // It causes no copies, so it may strike any number of times.
        let occasion = self.log.len().to_string();
        self.decide(Fault::Batch, &queue.into(), &occasion, || format!("queue {queue:?}"))
    }

    fn decide(
        &mut self,
        fault: Fault,
        queue: &QueueName,
        id: &str,
        target: impl FnOnce() -> String,
    ) -> bool {
        let (rate, what) = match fault {
            Fault::Duplicate => (self.rates.duplicate, "duplicated"),
            Fault::Reorder => (self.rates.reorder, "reordered"),
            Fault::LostConfirm => (self.rates.lost_confirm, "lost the confirm of"),
            Fault::Crash => (self.rates.crash, "crashed before the ack of"),
            Fault::Rerun => (self.rates.rerun, "reran"),
            Fault::Batch => (self.rates.batch, "waited for a batch of"),
        };
        let strikes = rate > 0.0
            && self.generator(fault, queue).f64() < rate
            && self.struck.insert((fault, queue.clone(), id.to_owned()));
        if strikes {
            self.log.push(format!("{what} {}", target()));
        }
        strikes
    }

    fn generator(&mut self, fault: Fault, queue: &QueueName) -> &mut Rng {
        self.generators.entry((fault, queue.clone())).or_insert_with(|| {
            // The hashers of `std` may change between releases, which would change every run.
            let mix = |state: u64, byte: u8| Rng::with_seed(state).u64(..) ^ u64::from(byte);
            Rng::with_seed(queue.bytes().chain([fault as u8, 0]).fold(self.seed, mix))
        })
    }
}

impl State {
    /// Like [`enqueue`](Self::enqueue), but may duplicate or delay the message.
    pub(super) fn enqueue_with_faults(
        &mut self,
        name: &QueueName,
        message: &Arc<Outgoing>,
    ) -> bool {
        let is_taken = self.enqueue_or_delay(name, message);
        if is_taken && self.faults.strikes(Fault::Duplicate, name, message) {
            self.enqueue_or_delay(name, message);
        }
        is_taken
    }

    fn enqueue_or_delay(&mut self, name: &QueueName, message: &Arc<Outgoing>) -> bool {
        // A queue with a length limit could reject the message after its confirm.
        let is_limited = |state: &Self| {
            let rules = state.queues.get(name).map(|queue| &queue.rules);
            rules.is_some_and(|rules| rules.max_length.or(rules.max_bytes).is_some())
        };
        if self.faults.rates.reorder == 0.0
            || is_limited(self)
            || !self.faults.strikes(Fault::Reorder, name, message)
        {
            return self.enqueue(name, message.clone());
        }
        let delay = self.faults.generator(Fault::Reorder, name).u64(1..=MAX_DELAY);
        let key = (Instant::now() + Duration::from_millis(delay), self.next_id());
        self.faults.delayed.insert(key, (name.clone(), message.clone()));
        self.effects.new_deadline = true;
        true
    }

    /// Enqueues the reordered messages whose delay has passed.
    pub(super) fn release_delayed(&mut self) {
        while let Some(first) = self.faults.delayed.first_entry()
            && first.key().0 <= Instant::now()
        {
            let (name, message) = first.remove();
            self.enqueue(&name, message);
        }
    }

    /// Closes a consumer's channel, which redelivers all of its unacknowledged messages.
    pub(super) fn crash(&mut self, consumer: Id, queue: &str) {
        if let Some(queue) = self.queues.get_mut(queue) {
            queue.crashed_consumers += 1;
        }
        self.lose(&[consumer], "the memory broker injected a crash before an ack");
    }
}
