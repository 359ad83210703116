//! The copies that give a message another run: a retry, a snooze, or a move to the tail of its queue.
//!
//! A retry waits in the consumer or in a delay queue, so that it does not block healthy messages.
//! A message that waits in the consumer is unacknowledged and occupies the prefetch. A quarter of
//! the prefetch may wait like that, and further retries overflow to delay queues.
//!
//! A delay that the handler has requested can have any length, so it has no queue of its own. The message
//! takes the longest delay queue that fits, returns early, and waits again for the rest.
//!
//! During a wait that outlasts the inbox's retention, a duplicate could succeed and be forgotten. Such a
//! message returns at least twice in each retention, and the inbox is asked about it each time.
//!
//! More than 20 failures in a row are taken for an outage. An overflowing retry then waits in the consumer
//! for up to a second first. At the default prefetch, that allows about 20 attempts a second, and a healthy
//! message waits about 5 seconds behind 100 failing ones. Snoozes never cause this, and a retry whose delay
//! belongs in the broker anyway is not slowed down.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{breaker::Breaker, waiting::Waiting};
use crate::{
    consume::{
        failures_queue::{is_reported, mark_reported},
        run::{Admission, DeadLetter, Settings, Shared, Task, Unsettled},
        settle::{Copier, requeue_as},
    },
    handler::{Destination, HandlerContext, Job, Received, Verdict, copies, priority},
    interceptor::Settlement,
    retry::{DelayQueue, RetryPolicy, Wait},
    telemetry::SpanEvent,
    transport::Outgoing,
    util::{BoxFuture, sync::Mutex},
};

/// The longest that a retry beyond that quarter may occupy the prefetch.
pub(super) const HOLD: Duration = Duration::from_secs(1);

/// A longer wait in the consumer is split, so that it stays below the broker's consumer timeout.
const MAX_WAIT_IN_CONSUMER: Duration = Duration::from_mins(15);

/// More failures in a row than this are an outage.
const OUTAGE: u32 = 20;

type MakeCopy = fn(&Received, &str) -> Outgoing;

pub(super) struct Retries {
    pub(super) copier: Copier,
    pub(super) breaker: Option<Arc<Breaker>>,
    pub(super) failures: Mutex<Failures>,
}

/// The failures since the number of acks last changed.
#[derive(Default)]
pub(super) struct Failures {
    acknowledged: u64,
    count: u32,
}

/// Whether a message that moves to the tail has run.
#[derive(Clone, Copy)]
pub(super) enum Run {
    NotStarted,
    /// It has run without a crash, so it loses its crash count and its priority.
    Ended,
}

impl Retries {
    /// Settles a transient failure, for which the handler may have `requested` a delay. During an outage
    /// it uses no attempt.
    pub(super) fn fail<'a>(
        &'a self,
        delivery: Unsettled<'a>,
        verdict: &'a Verdict,
        reason: &'a str,
        requested: Option<Duration>,
    ) -> BoxFuture<'a, Settlement> {
        let (cx, received) = (delivery.cx(), delivery.received);
        let is_last = !self.copier.policy.retries(received.envelope.attempt(), received.age());
        // Recorded before the future runs, so that the next message already finds the circuit open.
        let breaker = self.breaker.as_ref();
        let is_outage = breaker.map(|breaker| breaker.record_failure(&cx.queue, reason, is_last));
        Box::pin(async move {
            if let Some(is_outage) = is_outage
                && tokio::select! {
                    biased;
                    is_outage = is_outage => is_outage,
                    // Another message's success would rule out an outage, but none runs beside a suspect.
                    () = async {}, if delivery.is_alone() => true,
                    () = cx.interrupted() => true,
                }
            {
                return requeue_by_copy(delivery, Run::Ended).await;
            }
            match is_last.then(|| DeadLetter::after(cx, received, verdict)).flatten() {
                Some(letter) => self.copier.dead_letter(delivery, letter).await,
                None => self.retry(delivery, reason, requested).await,
            }
        })
    }

    async fn retry(
        &self,
        delivery: Unsettled<'_>,
        reason: &str,
        requested: Option<Duration>,
    ) -> Settlement {
        let (cx, received) = (delivery.cx(), delivery.received);
        let attempt = received.envelope.attempt();
        let (copy, delay) = match requested {
            Some(delay) => {
                let rest = self.slow_down(delivery, delay).await;
                let waiting = Waiting::new(received, reason, rest);
                (self.wait_for_part(delivery, copies::next_attempt, &waiting).await, delay)
            }
            None => match self.wait(delivery).await {
                Wait::InConsumer(waited) => (copies::next_attempt(received, &cx.queue), waited),
                Wait::InBroker(delay_queue) => {
                    let delay = delay_queue.wait;
                    let waiting = Waiting::new(received, reason, delay);
                    let wait = Wait::InBroker(delay_queue);
                    (copy_for(wait, delivery, copies::next_attempt, &waiting), delay)
                }
            },
        };
        let settlement = self.copier.replace(delivery, copy, reason, Settlement::Retried).await;
        if settlement == Settlement::Retried {
            SpanEvent::Retried { attempt, delay, reason }.add();
            tracing::info!(
                queue = %cx.queue, message_id = received.envelope.id(), attempt, reason, ?delay,
                "a message failed and will be retried"
            );
        }
        settlement
    }

    pub(super) async fn snooze(
        &self,
        delivery: Unsettled<'_>,
        reason: &str,
        delay: Duration,
    ) -> Settlement {
        tracing::debug!(
            queue = %delivery.cx().queue, message_id = delivery.received.envelope.id(), reason, ?delay,
            "a message is snoozed"
        );
        let waiting = Waiting::new(delivery.received, reason, delay);
        let copy = self.wait_for_part(delivery, copies::same_attempt, &waiting).await;
        self.copier.replace(delivery, copy, reason, Settlement::Snoozed).await
    }

    /// Lets a message that has returned early from a delay queue wait for the rest. Returns the inbox's verdict
    /// if that ends the wait, as when a duplicate has been handled meanwhile.
    pub(super) async fn wait_again(
        &self,
        delivery: Unsettled<'_>,
        job: &Job<'_>,
        waiting: Waiting<'_>,
    ) -> Option<Verdict> {
        let processor = &delivery.consumer.processor;
        if processor.inbox().retention.is_some_and(|kept| waiting.outlasts(kept)) {
            match processor.probe(job, delivery.token.delivered).await {
                Verdict::Accepted | Verdict::InProgress => {}
                verdict => return Some(verdict),
            }
        }
        job.source.release_slot();
        let copy = self.wait_for_part(delivery, copies::raw, &waiting).await;
        self.copier.replace(delivery, copy, waiting.reason, Settlement::Retried).await;
        None
    }

    /// Moves a message that is in progress elsewhere to the tail, after a wait.
    pub(super) async fn defer(&self, delivery: Unsettled<'_>) -> Settlement {
        let cx = delivery.cx();
        // A suspect cannot run until its lease expires, and must not hold up the client meanwhile.
        if let Admission::Alone(lock) = delivery.token.admission {
            lock.lock().take();
        }
        cx.sleep(cx.handling.in_progress_wait).await;
        let mut copy = copies::unchanged(delivery.received, &cx.queue);
        priority::demote(&mut copy.properties);
        self.copier
            .replace(delivery, copy, "it was in progress elsewhere", Settlement::InProgress)
            .await
    }

    /// Waits after a failed attempt, or returns the delay queue that does. A suspect does not wait
    /// here, because no other message runs meanwhile.
    async fn wait(&self, delivery: Unsettled<'_>) -> Wait {
        let Unsettled { consumer, received, .. } = delivery;
        let Settings { client, queue, declares, .. } = &consumer.settings;
        let (policy, attempt) = (&self.copier.policy, received.envelope.attempt());
        let is_outage = self.count_failure(&consumer.cx) > OUTAGE;
        let wait = policy.wait(queue, attempt);
        let Wait::InConsumer(delay) = wait else { return wait };
        if delivery.is_alone() || delay.is_zero() {
            return Wait::InConsumer(Duration::ZERO);
        }
        let place = consumer.try_reserve_wait();
        if place.is_none()
            && *declares
            && let Wait::InBroker(delay_queue) = policy.overflowing().wait(queue, attempt)
            && self.copier.on_demand.declare(client, queue, &delay_queue).await
        {
            if is_outage {
                // Otherwise a whole backlog would use up its attempts within one retry schedule.
                consumer.cx.sleep(delay.min(HOLD)).await;
            }
            return Wait::InBroker(delay_queue);
        }
        consumer.cx.sleep(delay).await;
        wait
    }

    /// Counts a failure that has requested `delay`, and slows down as [`wait`](Self::wait) does for a
    /// short one. Returns the rest of the delay.
    async fn slow_down(&self, delivery: Unsettled<'_>, delay: Duration) -> Duration {
        let cx = &delivery.consumer.cx;
        let is_outage = !delivery.is_alone() && self.count_failure(cx) > OUTAGE;
        if is_outage && !self.copier.policy.waits_in_broker(delay) {
            return delay.saturating_sub(sleep(cx, delay.min(HOLD)).await);
        }
        delay
    }

    /// Returns the number of failures since the last success.
    fn count_failure(&self, cx: &HandlerContext) -> u32 {
        let acknowledged = cx.counters.read().acknowledged;
        let mut failures = self.failures.lock();
        let before = if failures.acknowledged == acknowledged { failures.count } else { 0 };
        *failures = Failures { acknowledged, count: before.saturating_add(1) };
        failures.count
    }

    /// Returns the copy for the next part of a requested delay. It waits for that part in a delay queue,
    /// unless this call has.
    async fn wait_for_part(
        &self,
        delivery: Unsettled<'_>,
        make: MakeCopy,
        waiting: &Waiting<'_>,
    ) -> Outgoing {
        let consumer = delivery.consumer;
        let retention = consumer.processor.inbox().retention.filter(|kept| waiting.outlasts(*kept));
        let delay = retention.map_or(waiting.delay, |kept| waiting.delay.min(kept / 2));
        if delay.is_zero() {
            return copy_for(Wait::InConsumer(delay), delivery, make, waiting);
        }
        let (Settings { client, queue, declares, .. }, policy) =
            (&consumer.settings, &self.copier.policy);
        let place = consumer.try_reserve_wait().filter(|_| !delivery.is_alone());
        let mut candidates = policy.queues_for_requests(queue, *declares);
        if let Some(delay_queue) = choose(policy, &candidates, delay, place.as_ref())
            && *declares
            && !policy.delay_queues(queue).contains(delay_queue)
            && !self.copier.on_demand.declare(client, queue, delay_queue).await
        {
            candidates = policy.queues_for_requests(queue, false);
        }
        let wait = match choose(policy, &candidates, delay, place.as_ref()) {
            Some(delay_queue) => Wait::InBroker(delay_queue.clone()),
            None if delivery.is_alone() => Wait::InConsumer(Duration::ZERO),
            None => Wait::InConsumer(sleep(&consumer.cx, delay.min(MAX_WAIT_IN_CONSUMER)).await),
        };
        copy_for(wait, delivery, make, waiting)
    }
}

/// The longest of the `sorted` queues that fits into `delay`. If none does, and the consumer has no `place`
/// for the message, the shortest makes it late instead of blocking others. A delay that the policy would
/// wait in the consumer is made at most [`HOLD`] late, because its shortest queue can take hours.
fn choose<'a>(
    policy: &RetryPolicy,
    sorted: &'a [DelayQueue],
    delay: Duration,
    place: Option<&TaskTrackerToken>,
) -> Option<&'a DelayQueue> {
    // Each pass through a queue takes a moment longer than its delay. After four hours of five, a little less
    // than an hour is left, which would need a dozen shorter queues without this margin.
    let limit = delay + delay / 100;
    let fitting = sorted.iter().rfind(|delay_queue| delay_queue.wait <= limit);
    let may_be_late = |shortest: &&DelayQueue| {
        place.is_none() && (shortest.wait <= delay + HOLD || policy.waits_in_broker(delay))
    };
    fitting.or_else(|| sorted.first().filter(may_be_late))
}

/// Returns how long it has slept, which is less than `delay` if the consumer is interrupted.
async fn sleep(cx: &HandlerContext, delay: Duration) -> Duration {
    let started = Instant::now();
    cx.sleep(delay).await;
    started.elapsed()
}

/// The copy that waits in a delay queue, or that follows a wait in the consumer.
fn copy_for(
    wait: Wait,
    delivery: Unsettled<'_>,
    make: MakeCopy,
    waiting: &Waiting<'_>,
) -> Outgoing {
    let (cx, received) = (delivery.cx(), delivery.received);
    let (mut copy, covered) = match wait {
        Wait::InConsumer(waited) => (make(received, &cx.queue), waited),
        Wait::InBroker(delay_queue) => {
            let mut copy = make(received, &delay_queue.name);
            if delay_queue.is_quorum {
                priority::suspend(&mut copy.properties);
            }
            (copy, delay_queue.wait)
        }
    };
    let frame_max = cx.client.frame_max();
    // First, because the reason takes whatever room is left in the frame.
    Destination { exchange: &received.exchange, routing_key: &received.routing_key }
        .record(&mut copy.properties, frame_max);
    waiting.write(&mut copy.properties, covered, frame_max);
    copy
}

/// Moves the message to the tail of its queue without using an attempt or a delivery. Returns
/// `false` if the copy failed.
pub(super) async fn move_to_tail(delivery: Unsettled<'_>, run: Run) -> bool {
    let (cx, received) = (delivery.cx(), delivery.received);
    let mut copy = copies::raw(received, &cx.queue);
    match run {
        Run::NotStarted => copy = copies::with_crashes(received, copy),
        Run::Ended => priority::demote(&mut copy.properties),
    }
    if is_reported(received) {
        mark_reported(&mut copy, received);
    }
    Destination { exchange: &received.exchange, routing_key: &received.routing_key }
        .record(&mut copy.properties, cx.client.frame_max());
    if let Some(waiting) = Waiting::of_early(received) {
        waiting.write(&mut copy.properties, Duration::ZERO, cx.client.frame_max());
    }
    requeue_as(delivery, copy).await
}

/// Like [`move_to_tail`], but nacks the message if the copy fails.
pub(super) async fn requeue_by_copy(delivery: Unsettled<'_>, run: Run) -> Settlement {
    if move_to_tail(delivery, run).await { Settlement::Returned } else { delivery.requeue() }
}

/// Moves deliveries that have not run, and returns those whose copy failed.
pub(super) async fn move_all_to_tail(consumer: &Arc<Shared>, tasks: Vec<Task>) -> Vec<Task> {
    let try_move = async |task: Task| {
        let received = Arc::new(consumer.read(task.delivery.clone()));
        let token = consumer.token(&task.settler, &received, &task.admission);
        let delivery = Unsettled { consumer, token: &token, received: &received };
        let is_moved = move_to_tail(delivery, Run::NotStarted).await;
        drop(token);
        (!is_moved).then_some(task)
    };
    join_all(tasks.into_iter().map(try_move)).await.into_iter().flatten().collect()
}
