//! One pass over a queue: read, select, publish, and acknowledge what the broker has confirmed.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, future::join_all};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    QueuedMessage, ReplayReason,
    handle::Core,
    keep::{self, Keep},
    pull::{Pull, ready},
};
use crate::{
    codec::remove_compression_header,
    connection::{PendingConfirm, WaitBudget},
    consume::RateLimit,
    envelope::{self, ReadContext},
    error::{Error, ErrorKind, Result},
    handler::{Destination, copies::for_queue},
    transport::{Delivery, Outgoing},
    util::counted,
};

/// A rate-limited replay collects its confirms during a wait of this length, to report progress.
const LONG_WAIT: Duration = Duration::from_millis(20);

/// Receives the messages of a peek. Closing it stops the selection.
type Viewer = mpsc::Sender<QueuedMessage>;

/// Why a pass ends early.
enum Stop {
    Interrupted(ReplayReason),
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Runs a replay, a discard or, with a `viewer`, a peek.
pub(super) async fn run(core: &Core, viewer: Option<Viewer>) -> Result<ReplayReason> {
    let deadline = core.settings.deadline.and_then(|bound| Instant::now().checked_add(bound));
    let ended = async {
        if let Some(mut pass) = until_stopped(core, deadline, open(core, deadline, viewer)).await? {
            let read = pass.read().await;
            pass.finish(read).await?;
        }
        Ok(())
    };
    match ended.await {
        Ok(()) if core.progress.borrow().moved == core.settings.limit => Ok(ReplayReason::Limit),
        Ok(()) => Ok(ReplayReason::Drained),
        Err(Stop::Interrupted(reason)) => Ok(reason),
        Err(Stop::Failed(error)) => Err(error),
    }
}

/// Starts to read, unless there is nothing to read.
async fn open(
    core: &Core,
    deadline: Option<Instant>,
    viewer: Option<Viewer>,
) -> Result<Option<Pass<'_>>> {
    let Core { client, settings, .. } = core;
    let link = client.consuming_link().await?;
    let total = ready(&*link, &settings.from, "read").await?;
    if let Some(into) = &settings.into {
        ready(&*link, into, "replay to").await?;
    }
    let bound = if settings.filter.is_some() { total } else { total.min(settings.limit) };
    let only_counts = settings.dry_run && settings.filter.is_none() && viewer.is_none();
    core.progress.send_modify(|progress| {
        progress.total = total;
        if only_counts {
            progress.moved = bound;
        }
    });
    if bound == 0 || only_counts {
        return Ok(None);
    }
    let keep = Keep::choose(client, &*link, settings).await?;
    if viewer.as_ref().is_some_and(Viewer::is_closed) {
        return Ok(None);
    }
    let bound = if keep == Keep::Rotate { total } else { bound };
    let from = Arc::clone(&settings.from);
    let max_prefetch = settings.rate_limit.as_ref().map(RateLimit::max_prefetch);
    let pull = Pull::open(client, link, from, bound, !settings.dry_run, max_prefetch).await?;
    let (patience, unconfirmed) = (WaitBudget::default(), Vec::new());
    Ok(Some(Pass { core, deadline, viewer, pull, keep, patience, unconfirmed, selected: 0 }))
}

struct Pass<'a> {
    core: &'a Core,
    deadline: Option<Instant>,
    viewer: Option<Viewer>,
    pull: Pull,
    keep: Keep,
    patience: WaitBudget,
    /// Messages of the current window whose copies are in flight.
    unconfirmed: Vec<(Delivery, Target, PendingConfirm)>,
    selected: u64,
}

/// Where a copy was published.
enum Target {
    Replay { position: u64 },
    SameQueue,
}

impl Pass<'_> {
    async fn read(&mut self) -> Result<(), Stop> {
        let mut position = 0;
        // A rotation has to finish for the queue to keep its order.
        while self.wants_more() || self.keep == Keep::Rotate {
            let next = until_stopped(self.core, self.deadline, self.pull.next()).await?;
            let Some(delivery) = next else {
                self.await_confirms().await?;
                if self.pull.next_window().await? { continue } else { break }
            };
            position += 1;
            match self.take(position, &delivery).await {
                Ok(true) => {}
                Ok(false) => self.keep(delivery).await?,
                Err(stop) => {
                    self.keep(delivery).await?;
                    return Err(stop);
                }
            }
        }
        Ok(())
    }

    fn wants_more(&self) -> bool {
        self.selected < self.core.settings.limit
            && !self.viewer.as_ref().is_some_and(Viewer::is_closed)
    }

    /// Replays or discards a message if it is selected. Returns `false` if it has to stay.
    async fn take(&mut self, position: u64, delivery: &Delivery) -> Result<bool, Stop> {
        let Core { client, settings, progress, .. } = self.core;
        if !self.wants_more() {
            return Ok(false);
        }
        let message = || QueuedMessage::new(Arc::clone(&settings.from), position, delivery.clone());
        if let Some(filter) = &settings.filter
            && !matches(filter, &message())?
        {
            progress.send_modify(|progress| progress.skipped += 1);
            return Ok(false);
        }
        self.selected += 1;
        if let Some(viewer) = &self.viewer {
            let shown = async { Ok(viewer.send(message()).await.is_ok()) };
            until_stopped(self.core, self.deadline, shown).await?;
        } else if settings.dry_run {
            self.count_moved(position, delivery);
        } else if let Some(into) = &settings.into {
            self.pace().await?;
            let copy = Arc::new(replayed(self.core, into, delivery));
            let published = client.start_publish(copy, &mut self.patience);
            let in_flight = until_stopped(self.core, self.deadline, published).await?;
            self.unconfirmed.push((delivery.clone(), Target::Replay { position }, in_flight));
        } else {
            self.pull.remove(delivery.tag);
            self.count_moved(position, delivery);
        }
        Ok(!settings.dry_run)
    }

    /// Waits until the rate limit allows the next copy.
    async fn pace(&mut self) -> Result<(), Stop> {
        let wait = self.core.settings.rate_limit.as_ref().map(|limit| limit.reserve(1));
        let Some(wait) = wait.filter(|wait| !wait.is_zero()) else { return Ok(()) };
        let due = sleep_until(Instant::now() + wait);
        if wait >= LONG_WAIT {
            self.await_confirms().await?;
        }
        until_stopped(self.core, self.deadline, due.map(Ok)).await
    }

    /// Leaves a message in the queue. If republishing fails, it is requeued.
    async fn keep(&mut self, delivery: Delivery) -> Result<()> {
        if self.keep.republishes(&delivery) {
            let Core { client, settings, .. } = self.core;
            let copy = Arc::new(keep::republished(&settings.from, &delivery, client.frame_max()));
            let published = client.start_publish(copy, &mut self.patience).await;
            let in_flight = published.inspect_err(|_| self.pull.hold(delivery.tag))?;
            self.unconfirmed.push((delivery, Target::SameQueue, in_flight));
        } else {
            self.pull.hold(delivery.tag);
        }
        Ok(())
    }

    /// Removes each message whose copy is confirmed, keeps the others, and returns the first error.
    async fn await_confirms(&mut self) -> Result<()> {
        let mut result = Ok(());
        while !self.unconfirmed.is_empty() {
            let confirms = self.unconfirmed.drain(..).map(|(delivery, target, in_flight)| async {
                (delivery, target, in_flight.confirmed().await)
            });
            for (delivery, target, confirmed) in join_all(confirms).await {
                let is_confirmed = confirmed.is_ok();
                result = result.and(confirmed);
                match (is_confirmed, target) {
                    (true, Target::Replay { position }) => {
                        self.pull.remove(delivery.tag);
                        self.count_moved(position, &delivery);
                    }
                    (true, Target::SameQueue) => self.pull.remove(delivery.tag),
                    (false, Target::Replay { .. }) => {
                        result = result.and(self.keep(delivery).await);
                    }
                    (false, Target::SameQueue) => self.pull.hold(delivery.tag),
                }
            }
        }
        result
    }

    /// Settles every delivered message, however the reading ended.
    async fn finish(mut self, read: Result<(), Stop>) -> Result<(), Stop> {
        let kept = self.keep_prefetched().await;
        let settled = self.await_confirms().await.and(kept);
        let Core { settings, progress, .. } = self.core;
        let moved = if settings.dry_run { 0 } else { progress.borrow().moved };
        match (self.pull.close().await, read) {
            (Err(cause), _) if moved > 0 => {
                Err(unacknowledged(&settings.from, moved, cause).into())
            }
            (_, failed @ Err(Stop::Failed(_))) => failed,
            (closed, read) => settled.and(closed).map_err(Stop::from).and(read),
        }
    }

    async fn keep_prefetched(&mut self) -> Result<()> {
        self.pull.cancel().await?;
        while let Some(delivery) = self.pull.next().await? {
            self.keep(delivery).await?;
        }
        Ok(())
    }

    fn count_moved(&self, position: u64, delivery: &Delivery) {
        let Core { settings, progress, .. } = self.core;
        if let Some(moved) = &settings.on_moved {
            let message =
                QueuedMessage::new(Arc::clone(&settings.from), position, delivery.clone());
            // The message has moved, so the pass must still settle it.
            let _ = catch_unwind(AssertUnwindSafe(|| moved(&message)));
        }
        progress.send_modify(|progress| progress.moved += 1);
    }
}

/// Runs `work` unless the pass is cancelled or reaches its deadline first.
async fn until_stopped<T>(
    core: &Core,
    deadline: Option<Instant>,
    work: impl Future<Output = Result<T>>,
) -> Result<T, Stop> {
    let work = core.lifecycle.closing.run_until_cancelled(work);
    let late = Stop::Interrupted(ReplayReason::Deadline);
    let done = match deadline {
        None => work.await,
        // A timeout never fires on work that is always ready.
        Some(deadline) if deadline <= Instant::now() => return Err(late),
        Some(deadline) => timeout_at(deadline, work).await.map_err(|_| late)?,
    };
    Ok(done.ok_or(Stop::Interrupted(ReplayReason::Cancelled))??)
}

fn matches(filter: impl Fn(&QueuedMessage) -> bool, message: &QueuedMessage) -> Result<bool> {
    catch_unwind(AssertUnwindSafe(|| filter(message))).map_err(|_| {
        let text = format!("replay message {}: the filter panicked", message.id());
        Error::new(ErrorKind::Config, text).with_message_id(message.id())
    })
}

fn replayed(core: &Core, into: &str, delivery: &Delivery) -> Outgoing {
    let settings = &core.settings;
    let mut properties = delivery.properties.clone();
    let id = match properties.message_id.take().filter(|id| !id.is_empty()) {
        Some(id) => id,
        None => envelope::read(&properties.headers, ReadContext::default()).id,
    };
    if let Some(original) = Destination::of_queued(delivery, &settings.from) {
        original.record(&mut properties, core.client.frame_max());
    }
    let replay = envelope::Replay {
        from: &settings.from,
        at: core.client.clock().now(),
        keep_attempts: settings.keep_attempts,
    };
    envelope::stamp(&mut properties.headers, replay);
    let Some((body, content_type)) = &settings.body else {
        return for_queue(into, properties, || id, delivery.body.clone());
    };
    if let Some(content_type) = content_type {
        properties.content_type = Some(content_type.as_str().into());
    }
    // Celery needs this label, and it is the only one that cannot be wrong for the new body.
    properties.content_encoding.take_if(|label| !label.eq_ignore_ascii_case("utf-8"));
    remove_compression_header(properties.headers.others_mut());
    for_queue(into, properties, || id, body.clone())
}

fn unacknowledged(queue: &str, moved: u64, cause: Error) -> Error {
    let text = format!(
        "read queue {queue:?}: the broker did not confirm the acknowledgements; up to {} counted as \
         replayed or discarded may still be in it",
        counted(moved, "message")
    );
    Error::new(ErrorKind::Lost, text).with_queue(queue).with_source(cause)
}
