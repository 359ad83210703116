//! Consumer metrics.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use metrics::{Key, Label};

use super::{
    ConsumeOutcome, Gauged, Outcome as _,
    backlog::location,
    bounded::{Bounded, OTHER},
    names,
    recorder::{OutcomeMeter, count, is_recording, label, lower, observe, raise},
};
use crate::util::sync::Mutex;

/// Publishers choose the message types. Beyond this many per queue, they share a series.
const MAX_MESSAGE_TYPES: usize = 100;

/// Reports the deliveries from one queue.
#[derive(Debug)]
pub(crate) struct ConsumeMeter {
    pub(super) queue: Label,
    transport: &'static str,
    by_type: Bounded<1, OutcomeMeter<ConsumeOutcome>>,
    /// The delay queues that have got a message since their last sample, by their queue. Several queues can
    /// share a meter.
    used: Mutex<HashMap<String, BTreeSet<String>>>,
    attempts: Key,
    age: Key,
    returned: Key,
    in_flight: Key,
    waiting_for_store: Key,
    halted: Key,
    retried: Key,
    dead_lettered: Key,
    parked: Key,
}

impl ConsumeMeter {
    pub(crate) fn new(queue: &str, transport: &'static str) -> Self {
        let of_queue = label("queue", queue);
        let set_aside = |outcome| {
            Key::from_parts(
                names::DEAD_LETTERED_TOTAL,
                vec![of_queue.clone(), Label::from_static_parts("outcome", outcome)],
            )
        };
        Self {
            transport,
            by_type: Bounded::new(MAX_MESSAGE_TYPES),
            used: Mutex::default(),
            age: Key::from_parts(names::CONSUME_AGE, vec![of_queue.clone()]),
            returned: Key::from_parts(names::RETURNED_TOTAL, vec![of_queue.clone()]),
            attempts: Key::from_parts(names::CONSUME_ATTEMPTS, vec![of_queue.clone()]),
            in_flight: Key::from_parts(names::CONSUME_IN_FLIGHT, vec![of_queue.clone()]),
            waiting_for_store: Key::from_parts(
                names::CONSUME_WAITING_FOR_STORE,
                vec![of_queue.clone()],
            ),
            halted: Key::from_parts(names::CONSUME_HALTED, vec![of_queue.clone()]),
            retried: Key::from_parts(names::RETRIED_TOTAL, vec![of_queue.clone()]),
            dead_lettered: set_aside("dead_lettered"),
            parked: set_aside("parked"),
            queue: of_queue,
        }
    }

    pub(crate) fn in_flight_inc(&self) {
        raise(&self.in_flight);
    }

    pub(crate) fn attempted(&self, attempt: u32) {
        observe(&self.attempts, f64::from(attempt));
    }

    pub(crate) fn settled(&self, message_type: &str, outcome: ConsumeOutcome, took: Duration) {
        self.of_type(message_type).record(outcome, took);
        match outcome {
            ConsumeOutcome::Retried => count(&self.retried),
            ConsumeOutcome::DeadLettered | ConsumeOutcome::Rejected => count(&self.dead_lettered),
            ConsumeOutcome::Parked => count(&self.parked),
            ConsumeOutcome::Acked
            | ConsumeOutcome::Snoozed
            | ConsumeOutcome::InProgress
            | ConsumeOutcome::Failed => {}
        }
    }

    /// Records the age of a message that has succeeded. Without a recorder, it reads no clock.
    pub(crate) fn handled(&self, age: impl FnOnce() -> Duration) {
        if is_recording() {
            observe(&self.age, age().as_secs_f64());
        }
    }

    pub(crate) fn delayed(&self, queue: &str, delay_queue: &str) {
        // Otherwise nothing takes the name out again.
        if is_recording() {
            let labels = vec![self.queue.clone(), location(queue, delay_queue)];
            count(&Key::from_parts(names::DELAYED_TOTAL, labels));
            self.used.lock().entry(queue.to_owned()).or_default().insert(delay_queue.to_owned());
        }
    }

    /// Takes the delay queues that `queue` has used since the last call.
    pub(crate) fn take_used(&self, queue: &str) -> Vec<String> {
        self.used.lock().remove(queue).into_iter().flatten().collect()
    }

    pub(crate) fn returned(&self) {
        count(&self.returned);
    }

    pub(crate) fn batch_ended(&self, outcome: ConsumeOutcome) {
        let labels = vec![self.queue.clone(), Label::from_static_parts("outcome", outcome.name())];
        count(&Key::from_parts(names::CONSUME_BATCHES_TOTAL, labels));
    }

    pub(crate) fn without_id(&self) {
        count(&Key::from_parts(names::CONSUME_WITHOUT_ID_TOTAL, vec![self.queue.clone()]));
    }

    pub(crate) fn in_flight_dec(&self) {
        lower(&self.in_flight);
    }

    pub(crate) fn waits_for_store(&self) {
        raise(&self.waiting_for_store);
    }

    pub(crate) fn store_wait_ended(&self) {
        lower(&self.waiting_for_store);
    }

    /// Counts a halted key or partition until dropped.
    pub(crate) fn halted(&self) -> Gauged {
        Gauged::new(&self.halted)
    }

    /// Counts a stalled handler until dropped.
    pub(crate) fn stalled(&self) -> Gauged {
        Gauged::new(&Key::from_parts(names::CONSUME_STALLED, vec![self.queue.clone()]))
    }

    pub(crate) fn set_aside_failed(&self, target: &str) {
        self.count_rare(names::SET_ASIDE_FAILED, "target", target);
    }

    pub(crate) fn delay_queue_missing(&self, delay_queue: &str) {
        self.count_rare(names::DELAY_QUEUE_MISSING, "rung", delay_queue);
    }

    fn count_rare(&self, name: &'static str, label_name: &'static str, target: &str) {
        // The target is named after the queue, so it overflows when the queue does.
        let queue = self.queue.value();
        let target = if queue == OTHER || queue.ends_with('*') { queue } else { target };
        count(&Key::from_parts(name, vec![self.queue.clone(), label(label_name, target)]));
    }

    fn of_type(&self, message_type: &str) -> OutcomeMeter<ConsumeOutcome> {
        self.by_type.get([message_type], |[message_type]| {
            let labels = [
                self.queue.clone(),
                label("message.type", message_type),
                Label::from_static_parts("transport", self.transport),
            ];
            OutcomeMeter::named(names::CONSUME_TOTAL, names::CONSUME_DURATION, &labels)
        })
    }
}
