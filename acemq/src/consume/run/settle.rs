//! Ending an attempt: the one place that carries out a discipline's [`Decision`].

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use super::{
    decision::{DeadLetter, Decision},
    dispatch::{Admission, Task},
    halt::Halt,
    shared::{Shared, Unsettled},
    token::AckToken,
};
use crate::{
    handler::{ConsumerState, Ended, Retry, Verdict, count},
    interceptor::Settlement,
    telemetry::SpanEvent,
};

/// The state of a delivery after an attempt: settled, or held for a retry.
pub(super) enum Rest {
    /// It has left the consumer, so the next delivery of its key may run.
    Nothing,
    /// It runs again after a wait in its slot.
    InSlot(Box<Retry>),
    /// It is held in its lane. Weak, so that the halt's gauge ends at once if the lane is resumed or cleared.
    InLane(Weak<Halt>),
}

/// A worker's concurrency slot, while it handles one delivery or batch.
pub(super) struct Slot<'a> {
    pub(super) consumer: &'a Arc<Shared>,
    is_released: AtomicBool,
}

impl<'a> Slot<'a> {
    pub(super) fn new(consumer: &'a Arc<Shared>) -> Self {
        Self { consumer, is_released: AtomicBool::new(false) }
    }

    /// Gives the slot to a new worker. This one has to end after its deliveries.
    pub(super) fn release(&self) {
        if !self.is_released.swap(true, Relaxed) {
            self.consumer.spawn(self.consumer.dispatcher.release_slot());
        }
    }

    pub(super) fn is_released(&self) -> bool {
        self.is_released.load(Relaxed)
    }

    /// Settles or holds a delivery, and reports its attempt.
    pub(super) async fn settle(&self, token: &AckToken<'_>, ended: &mut Ended<'_>) -> Rest {
        let (consumer, received) = (self.consumer, &*ended.attempt.received);
        let delivery = Unsettled { consumer, token, received };
        let mut rest = Rest::Nothing;
        let mut halted = None;
        let settlement = match decide(delivery, ended) {
            None => Settlement::Returned,
            Some(Decision::Ack) => token.ack(Settlement::Acknowledged),
            Some(Decision::Copy(copying)) => {
                self.release();
                copying.await
            }
            Some(Decision::Hold { retry, halt: None }) => {
                retry.log(ended);
                let settlement = retry.settlement;
                rest = Rest::InSlot(retry);
                settlement
            }
            Some(Decision::Hold { retry, halt: Some(halt) }) => {
                let (settlement, lane) = (retry.settlement, Admission::Key(Arc::clone(&halt.key)));
                let mut task = Task::new(received.delivery(), Arc::clone(token.settler), lane);
                task.retry = Some(retry);
                if consumer.dispatcher.halt(task, Arc::clone(&halt)) {
                    rest = Rest::InLane(Arc::downgrade(&halt));
                    halted = Some(halt);
                    settlement
                } else {
                    Settlement::Returned
                }
            }
            Some(Decision::Reject(letter)) => {
                self.release();
                Box::pin(reject(delivery, letter)).await
            }
            Some(Decision::Requeue) => delivery.requeue(),
            Some(Decision::RequeueCounted) => token.requeue_counted(),
        };
        consumer.outcomes.record(settlement);
        let report = || {
            halted.inspect(|halt| halt.log(&consumer.cx.queue));
            ended.report(settlement);
        };
        // A held delivery would never run again if the panic of a tracing layer lost its wait.
        if catch_unwind(AssertUnwindSafe(report)).is_err() {
            tracing::error!(queue = %consumer.cx.queue, "a settlement panicked");
        }
        rest
    }

    /// Waits without the slot for halts that have the same delay, and then lets their deliveries run again.
    pub(super) async fn wait_in_lanes(&self, held: &[(&AckToken<'_>, Weak<Halt>)]) {
        let consumer = self.consumer;
        let halts = || held.iter().filter_map(|(_, halt)| halt.upgrade());
        let Some(delay) = halts().next().and_then(|halt| halt.hold.delay()) else { return };
        self.release();
        let is_due = consumer.cx.sleep(delay).await;
        if is_due && *consumer.cx.state.borrow() != ConsumerState::Paused {
            return consumer.spawn(consumer.dispatcher.end_backoffs(halts()));
        }
        // A pause requeues the held messages. It has missed these if their handler was still running.
        // An ordering key stays halted until its channel closes, or its next delivery could overtake.
        for (token, halt) in held {
            let halt = halt.upgrade().filter(|halt| !halt.is_ordered);
            if halt.is_some_and(|halt| consumer.dispatcher.withdraw(&halt)) {
                Unsettled { consumer, token, received: token.delivered }.requeue();
            }
        }
    }
}

/// Asks the discipline, and updates the consumer's health. Returns `None` if the broker has the
/// delivery back. Its redelivery gets its own attempt, so there is nothing to wait for.
fn decide<'a>(delivery: Unsettled<'a>, ended: &'a Ended<'_>) -> Option<Decision<'a>> {
    let Unsettled { consumer, token, received } = delivery;
    let Shared { cx, discipline, outcomes, streak, .. } = &**consumer;
    let would_wait = matches!(ended.verdict, Verdict::Failed(..) | Verdict::Snoozed(..));
    if consumer.take_withdrawn(token) || would_wait && !token.is_open() {
        return None;
    }
    let decision = discipline.decide(delivery, ended);
    match &ended.verdict {
        Verdict::Accepted => streak.record_success(cx, &received.envelope),
        Verdict::Duplicate => count(&cx.counters.duplicates),
        // The discipline reports the health of a message that it holds.
        _ if matches!(decision, Decision::Hold { .. }) => {}
        Verdict::Failed(why, delay) => streak.record_failure(cx, &received.envelope, why, *delay),
        Verdict::Mismatch(why) => outcomes.record_mismatch(why),
        _ => {}
    }
    Some(decision)
}

async fn reject(delivery: Unsettled<'_>, letter: DeadLetter<'_>) -> Settlement {
    let Unsettled { consumer, token, received } = delivery;
    // A shutdown makes healthy handlers fail, for example by closing the client that they send with.
    // A reject may discard the message, so it is requeued instead.
    if consumer.is_shutting_down() && !token.precedes_shutdown.load(Relaxed) {
        consumer.cx.interrupted().await;
        return delivery.requeue();
    }
    if !token.reject() {
        return Settlement::Returned;
    }
    let reason = &*letter.reason;
    SpanEvent::DeadLettered { attempt: received.envelope.attempt(), reason }.add();
    tracing::warn!(
        queue = %consumer.cx.queue, message_id = received.envelope.id(),
        routing_key = &*received.routing_key, reason,
        "a message was rejected; the broker discards it unless its queue has a dead-letter exchange"
    );
    if letter.settlement == Settlement::Parked { Settlement::Rejected } else { letter.settlement }
}
