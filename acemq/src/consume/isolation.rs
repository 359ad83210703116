//! Running a message that may crash the process without other suspects. See [`super::crashes`].

use std::{future::poll_fn, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    control::Watcher, crashes::Screening, dispatch::Task, order::OrderKey, shared::Shared,
    subscription::Subscribed,
};
use crate::{
    envelope::CRASHES,
    transport::{ConsumeEnd, ConsumeEvent, Delivery},
};

/// Intake resumes after this long even if the suspect is still running, because it may hang.
const MAX_ISOLATION: Duration = Duration::from_secs(60);

/// A cancelled subscription does not report the loss of its channel, so that is polled.
const CHANNEL_POLL: Duration = Duration::from_millis(100);

/// How long the deliveries behind a redelivered one are collected before any of them runs.
const COLLECT: Duration = Duration::from_millis(50);

/// No suspect runs this soon after its consumer has started, when others are probably still starting.
const STARTUP: Duration = Duration::from_secs(1);

/// This many deliveries in a row without a suspect end a [`Probation`].
const PROBATION_DELIVERIES: u8 = 20;

/// The period after a suspect in which the prefetch is 1. If a new message crashes the process
/// then, the crash does not count against a whole prefetch of suspects.
pub(super) struct Probation {
    pub(super) deadline: Instant,
    remaining: u8,
}

impl Probation {
    pub(super) fn new() -> Self {
        Self { deadline: Instant::now() + MAX_ISOLATION, remaining: PROBATION_DELIVERIES }
    }

    /// Counts a delivery that is not a suspect. Returns whether the probation is over.
    pub(super) fn count_clear(&mut self) -> bool {
        self.remaining = self.remaining.saturating_sub(1);
        self.is_over()
    }

    pub(super) fn is_over(&self) -> bool {
        self.remaining == 0 || Instant::now() >= self.deadline
    }
}

/// Whether any consumer of the client has recently received a suspect.
pub(super) fn has_suspects(shared: &Shared) -> bool {
    shared.cx.client.last_suspect().lock().is_some_and(|at| at.elapsed() < MAX_ISOLATION)
}

/// Moves all prefetched suspects but one to the tail of the queue, then dispatches the rest. While the
/// client has suspects, redelivered messages become suspects and move too. Returns whether it has
/// moved any with a count of crashes.
///
/// `first` is the delivery that was flagged, or `None` if another consumer is about to run a suspect.
/// That one waits for `token`. `started` is when this consumer started.
pub(super) async fn isolate(
    shared: &Arc<Shared>,
    subscribed: &mut Subscribed,
    first: Option<(Screening, Delivery)>,
    token: TaskTrackerToken,
    started: Instant,
) -> Result<bool, ConsumeEnd> {
    let Shared { cx, dispatcher, crashes, .. } = &**shared;
    let bound = cx.client.options().connect_timeout;
    let moving = cx.client.moving_suspects();
    let arrived = collect(shared, subscribed, first, bound).await?;
    subscribed.is_screened = true;

    let settler = subscribed.channel.settler();
    let has_suspects = has_suspects(shared);
    let mut permit = cx.client.suspect_lock().try_lock();
    let mut ready = Vec::new();
    let mut moved = Vec::new();
    for (mut screening, mut delivery) in arrived {
        if screening == Screening::Redelivered && has_suspects && crashes.promote(&mut delivery) {
            screening = Screening::Record;
        }
        let mut task = Task::new(delivery, Arc::clone(&settler), OrderKey::Unordered);
        match screening {
            Screening::Clear | Screening::Redelivered => {}
            // At once: a shutdown during the waits below would requeue it and forget its last crash.
            Screening::DeadLetter(reason) => {
                task.key = OrderKey::Invalid(reason);
                shared.spawn(dispatcher.add(task));
                continue;
            }
            Screening::Suspect if permit.is_some() => task.suspect = permit.take(),
            Screening::Suspect | Screening::Record => {
                moved.push(task);
                continue;
            }
        }
        ready.push(task);
    }
    drop(permit);
    // A copy that only starts a new count has caused no crash, so it needs no probation.
    let is_counted = |task: &Task| task.delivery.properties.headers.get(CRASHES).is_some();
    let has_moved = moved.iter().any(is_counted);
    // Those that cannot be moved run as they are. A nack would bring them back until they are dropped.
    ready.extend(shared.move_to_tail(moved).await);
    // The broker must have those acks before the suspect can end the process.
    let ping = async { cx.client.consuming_link().await?.ping().await };
    if !matches!(timeout(bound, ping).await, Ok(Ok(()))) {
        tracing::debug!(
            queue = %cx.queue,
            "no response from the broker before running a suspected poison message"
        );
    }
    drop(token);

    // A crash would also count against the suspects that the client's other consumers still hold.
    let others = async {
        if ready.iter().any(|task| task.suspect.is_some()) {
            sleep_until(started + STARTUP).await;
        }
        moving.close();
        moving.wait().await;
    };
    let _ = timeout(bound, cx.lifecycle.unless_closing(others)).await;
    for task in ready {
        shared.spawn(dispatcher.add(task));
    }
    Ok(has_moved)
}

/// Screens the prefetched deliveries. The subscription is cancelled unless all are clear, because a
/// cancel hands a single-active-consumer queue over.
async fn collect(
    shared: &Shared,
    subscribed: &mut Subscribed,
    first: Option<(Screening, Delivery)>,
    bound: Duration,
) -> Result<Vec<(Screening, Delivery)>, ConsumeEnd> {
    let Shared { cx, crashes, .. } = shared;
    let note = |delivery: &Delivery| {
        if crashes.is_suspect(delivery) {
            *cx.client.last_suspect().lock() = Some(Instant::now());
        }
    };
    let screen = |mut delivery: Delivery| {
        let screening = crashes.screen(&mut delivery, cx.client.clock());
        note(&delivery);
        (screening, delivery)
    };
    let mut arrived = Vec::from_iter(first.inspect(|(_, delivery)| note(delivery)));
    // The memory broker delivers a whole prefetch at once, and an injected crash leaves no suspect.
    let is_injected = cx.client.memory_broker().is_some_and(|broker| broker.injects_crashes());
    let deadline = Instant::now() + if is_injected { Duration::ZERO } else { COLLECT };
    while arrived.last().is_some_and(|(screening, _)| screening.is_clear()) {
        match timeout_at(deadline, poll_fn(|cx| subscribed.channel.poll_next(cx))).await {
            Ok(ConsumeEvent::Delivery(delivery)) => arrived.push(screen(delivery)),
            Ok(ConsumeEvent::Ended(end)) => return Err(end),
            Err(_) => return Ok(arrived),
        }
    }
    let cancel =
        subscribed.cancel(Instant::now() + bound, |delivery| arrived.push(screen(delivery)));
    cancel.await.map_err(|error| ConsumeEnd::Lost(error.to_string()))?;
    Ok(arrived)
}

/// Keeps intake stopped while any consumer of the client runs a suspect.
pub(super) async fn wait_for_suspect(
    shared: &Shared,
    subscribed: &mut Subscribed,
    changes: &mut Watcher<'_>,
) {
    let Shared { cx, control, .. } = shared;
    let suspended = async {
        while let desired = changes.current()
            && !desired.is_suspended()
        {
            control.applied(&desired);
            changes.changed().await;
        }
    };
    // This consumer has to get the suspect back, because another one would count a crash.
    let settler = subscribed.channel.settler();
    let lost = async {
        while settler.is_open() {
            sleep(CHANNEL_POLL).await;
        }
    };
    tokio::select! {
        _ = timeout(MAX_ISOLATION, cx.client.suspect_lock().unlocked()) => {}
        _ = cx.lifecycle.unless_closing(suspended) => {}
        () = lost => {}
    }
}
