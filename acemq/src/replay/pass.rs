//! One pass over a queue: read, select, publish, and acknowledge what the broker has confirmed.

use std::{
    collections::HashSet,
    fs::File,
    mem,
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
    QueuedMessage, ReplayProgress, ReplayReason,
    coverage::{Coverage, incomplete, other_reader},
    handle::{Core, Settings},
    keep::{self, Keep, Mark},
    pull::{Pull, PullOptions, WINDOW, inspect},
    save,
};
use crate::{
    codec::remove_compression_header,
    connection::{PendingConfirm, WaitBudget},
    consume::RateLimit,
    envelope::{self, ReadContext},
    error::{Error, ErrorKind, Result},
    handler::{Destination, copies::for_queue},
    topology::names::delay_of,
    transport::{Delivery, Link, Outgoing},
    util::counted,
};

/// A rate-limited replay collects its confirms during a wait of this length, to report progress.
const LONG_WAIT: Duration = Duration::from_millis(20);

/// Receives the messages of a peek. Closing it stops the selection.
type Viewer = mpsc::Sender<QueuedMessage>;

/// What a pass does with the messages that it selects.
enum Mode<'a> {
    Peek(Viewer),
    /// Counts them. For a replay, it also checks that their target queues exist.
    DryRun {
        into: Option<&'a str>,
    },
    Replay {
        into: &'a str,
    },
    Discard {
        save_to: Option<&'a Arc<File>>,
    },
}

impl<'a> Mode<'a> {
    fn new(settings: &'a Settings, viewer: Option<Viewer>) -> Self {
        match (viewer, settings.into.as_deref()) {
            (Some(viewer), _) => Self::Peek(viewer),
            (None, into) if settings.dry_run => Self::DryRun { into },
            (None, Some(into)) => Self::Replay { into },
            (None, None) => Self::Discard { save_to: settings.save_to.as_ref() },
        }
    }

    /// Whether the selected messages leave the queue.
    fn removes(&self) -> bool {
        matches!(self, Self::Replay { .. } | Self::Discard { .. })
    }

    fn is_viewer_closed(&self) -> bool {
        matches!(self, Self::Peek(viewer) if viewer.is_closed())
    }
}

/// Why a pass ends early.
enum EarlyEnd {
    Interrupted(ReplayReason),
    Failed(Error),
}

impl From<Error> for EarlyEnd {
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
        Err(EarlyEnd::Interrupted(reason)) => Ok(reason),
        Err(EarlyEnd::Failed(error)) => Err(error),
    }
}

/// Starts to read, unless there is nothing to read.
async fn open(
    core: &Core,
    deadline: Option<Instant>,
    viewer: Option<Viewer>,
) -> Result<Option<Pass<'_>>> {
    let Core { client, settings, .. } = core;
    let mode = Mode::new(settings, viewer);
    let link = client.consuming_link().await?;
    let source = inspect(&*link, &settings.from, "read").await?;
    let total = source.messages;
    let is_shared = source.consumers > 0;
    if let Some(into) = &settings.into {
        inspect(&*link, into, "replay to").await?;
    }
    // Two readers of a delay queue would change its order.
    if is_shared && (settings.requires_complete || delay_of(&settings.from).is_some()) {
        return Err(other_reader(&settings.from));
    }
    let bound = if settings.filter.is_some() { total } else { total.min(settings.limit) };
    let only_counts = matches!(mode, Mode::DryRun { .. }) && settings.filter.is_none();
    core.progress.send_modify(|progress| {
        progress.total = total;
        if only_counts {
            progress.moved = bound;
        }
    });
    if bound == 0 || only_counts {
        return Ok(None);
    }
    let queue_type = link.queue_type(&settings.from).await?;
    let keep = Keep::choose(client, &*link, settings, queue_type, total).await?;
    if mode.is_viewer_closed() {
        return Ok(None);
    }
    let is_one_window = keep == Keep::Together;
    let bound = if keep == Keep::Rotate || is_one_window { total } else { bound };
    let max_window = match &settings.rate_limit {
        Some(rate_limit) => RateLimit::max_prefetch(rate_limit).min(WINDOW),
        None => WINDOW,
    };
    // A rotation that holds its own copies also acknowledges originals.
    let removes = mode.removes() || keep == Keep::Rotate;
    let options = PullOptions { bound, removes, max_window, queue_type, is_shared, is_one_window };
    let pull = Pull::open(client, Arc::clone(&link), Arc::clone(&settings.from), options).await?;
    Ok(Some(Pass {
        core,
        deadline,
        mode,
        link,
        pull,
        keep,
        mark: Mark::new(),
        max_requeues: None,
        coverage: Coverage::default(),
        budget: WaitBudget::default(),
        targets: settings.into.iter().cloned().collect(),
        unconfirmed: Vec::new(),
        unsaved: Vec::new(),
        selected: 0,
        in_doubt: 0,
    }))
}

struct Pass<'a> {
    core: &'a Core,
    deadline: Option<Instant>,
    mode: Mode<'a>,
    link: Arc<dyn Link>,
    pull: Pull,
    keep: Keep,
    mark: Mark,
    /// Looked up on first use, because the broker logs the probe as an error.
    max_requeues: Option<u32>,
    coverage: Coverage,
    budget: WaitBudget,
    /// The target queues that are known to exist.
    targets: HashSet<String>,
    /// Messages of the current window whose copies are in flight.
    unconfirmed: Vec<(Delivery, Target, PendingConfirm)>,
    /// Messages of the current window to discard once they are saved.
    unsaved: Vec<QueuedMessage>,
    selected: u64,
    /// Replayed copies that were written, and that the broker has neither confirmed nor refused.
    in_doubt: u64,
}

/// The destination of a copy.
enum Target {
    Replay { position: u64 },
    SameQueue,
}

impl Pass<'_> {
    async fn read(&mut self) -> Result<(), EarlyEnd> {
        let settings = &self.core.settings;
        // Two passes that start together have both found the queue without a consumer.
        if settings.requires_complete
            && inspect(&*self.link, &settings.from, "read").await?.consumers > 1
        {
            return Err(other_reader(&settings.from).into());
        }
        // A rotation has to finish for the queue to keep its order.
        while !self.pull.has_reached_bound() && (self.wants_more() || self.keep == Keep::Rotate) {
            let next = until_stopped(self.core, self.deadline, self.pull.next()).await?;
            let Some(mut delivery) = next else {
                self.end_window().await?;
                if self.pull.next_window().await? { continue } else { break }
            };
            if self.mark.take(&mut delivery) {
                self.pull.discount();
                if !self.keep_own_copy(delivery).await? {
                    let why = "its messages have different priorities and its delivery limit is 0; \
                               replay them to a classic queue";
                    return Err(incomplete(&settings.from, why).into());
                }
                continue;
            }
            let position = self.coverage.add(&delivery);
            match self.take(position, &delivery).await {
                Ok(true) => {}
                Ok(false) => self.keep(delivery).await?,
                Err(stop) => {
                    self.keep(delivery).await?;
                    return Err(stop);
                }
            }
            if self.keep == Keep::Together && position.is_multiple_of(WINDOW.into()) {
                // Bounds the duplicates that a crash can leave, as the end of a window does.
                self.settle().await?;
                self.pull.acknowledge();
            }
        }
        Ok(self.settle().await?)
    }

    /// Releases the bodies of a window before the next one is delivered.
    async fn end_window(&mut self) -> Result<(), EarlyEnd> {
        self.settle().await?;
        let Mode::Peek(viewer) = &self.mode else { return Ok(()) };
        let emptied = async {
            _ = viewer.reserve_many(viewer.max_capacity()).await;
            Ok(())
        };
        until_stopped(self.core, self.deadline, emptied).await
    }

    fn wants_more(&self) -> bool {
        self.selected < self.core.settings.limit && !self.mode.is_viewer_closed()
    }

    /// Replays or discards a message if it is selected. Returns `false` if it has to stay.
    async fn take(&mut self, position: u64, delivery: &Delivery) -> Result<bool, EarlyEnd> {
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
        match self.mode {
            Mode::Peek(ref viewer) => {
                let shown = async { Ok(viewer.send(message()).await.is_ok()) };
                until_stopped(self.core, self.deadline, shown).await?;
            }
            Mode::DryRun { into } => {
                if let Some(into) = into {
                    self.target(into, message()).await?;
                }
                self.count_moved(position, delivery);
            }
            Mode::Replay { into } => {
                let target = self.target(into, message()).await?;
                self.pace().await?;
                let copy = Arc::new(replayed(self.core, &target, delivery));
                let published = client.start_publish(copy, &mut self.budget);
                let in_flight = until_stopped(self.core, self.deadline, published).await?;
                self.unconfirmed.push((delivery.clone(), Target::Replay { position }, in_flight));
            }
            Mode::Discard { save_to: Some(_) } => self.unsaved.push(message()),
            Mode::Discard { save_to: None } => {
                self.pull.remove(delivery.tag);
                self.count_moved(position, delivery);
            }
        }
        Ok(self.mode.removes())
    }

    /// The queue to replay a message to, which must exist.
    async fn target(&mut self, into: &str, message: QueuedMessage) -> Result<String> {
        let target = if self.core.settings.redirects { into } else { message.replay_target(into) };
        if !self.targets.contains(target) {
            if self.link.inspect_queue(target).await?.is_none() {
                let text = format!(
                    "cannot replay message {} to queue {target:?}, in which it failed: there is no \
                     such queue; choose a target with `into_queue()` (CLI: --to)",
                    message.id()
                );
                return Err(Error::new(ErrorKind::NotFound, text).with_queue(target));
            }
            self.targets.insert(target.to_owned());
        }
        Ok(target.to_owned())
    }

    /// Waits until the rate limit allows the next copy.
    async fn pace(&mut self) -> Result<(), EarlyEnd> {
        let wait = self.core.settings.rate_limit.as_ref().map(|limit| limit.reserve(1));
        let Some(wait) = wait.filter(|wait| !wait.is_zero()) else { return Ok(()) };
        let due = sleep_until(Instant::now() + wait);
        if wait >= LONG_WAIT {
            self.settle().await?;
        }
        until_stopped(self.core, self.deadline, due.map(Ok)).await
    }

    /// Leaves a message in the queue. If republishing fails, it is requeued.
    async fn keep(&mut self, delivery: Delivery) -> Result<()> {
        if !self.keep.republishes(&delivery) {
            self.pull.hold(delivery.tag);
            return Ok(());
        }
        let Core { client, settings, .. } = self.core;
        let mut copy = keep::republished(&settings.from, &delivery, client.frame_max());
        self.mark.put(&mut copy.properties, client.frame_max());
        match client.start_publish(Arc::new(copy), &mut self.budget).await {
            Ok(in_flight) => self.unconfirmed.push((delivery, Target::SameQueue, in_flight)),
            Err(error) => self.requeue_instead(&delivery, error).await?,
        }
        Ok(())
    }

    /// Holds a copy that has overtaken unread messages, because another copy would overtake them
    /// again. Returns `false` if the delivery limit forbids that.
    async fn keep_own_copy(&mut self, delivery: Delivery) -> Result<bool> {
        let may_requeue = self.may_requeue(&delivery).await?;
        if may_requeue {
            self.pull.hold(delivery.tag);
        } else {
            self.keep(delivery).await?;
        }
        Ok(may_requeue)
    }

    /// Holds a message that could not be republished. If the broker only refused the copy, the pass
    /// continues as long as the message is far from its delivery limit.
    async fn requeue_instead(&mut self, delivery: &Delivery, cause: Error) -> Result<()> {
        self.pull.hold(delivery.tag);
        if !matches!(cause.kind(), ErrorKind::Rejected | ErrorKind::TooLarge) {
            return Err(cause);
        }
        if self.may_requeue(delivery).await? {
            return Ok(());
        }
        let queue = &*self.core.settings.from;
        let text = format!(
            "cannot read quorum queue {queue:?} safely: it refuses copies of its messages, and \
             further reads will exceed their delivery limit; raise its length limit, or replay it \
             without a filter"
        );
        Err(Error::new(cause.kind(), text).with_queue(queue).with_source(cause))
    }

    async fn may_requeue(&mut self, delivery: &Delivery) -> Result<bool> {
        let settings = &self.core.settings;
        if settings.allow_requeue {
            return Ok(true);
        }
        let max = match self.max_requeues {
            Some(max) => max,
            None => keep::max_requeues(&*self.link, &settings.from).await?,
        };
        self.max_requeues = Some(max);
        Ok(keep::delivery_count(delivery) < max.into())
    }

    /// Removes or keeps each message of the window so far, and returns the first error.
    async fn settle(&mut self) -> Result<()> {
        let saved = self.save().await;
        saved.and(self.await_confirms().await)
    }

    /// Discards the selected messages if they can be saved, and keeps them otherwise.
    async fn save(&mut self) -> Result<()> {
        let Mode::Discard { save_to: Some(file) } = self.mode else { return Ok(()) };
        let messages = mem::take(&mut self.unsaved);
        if messages.is_empty() {
            return Ok(());
        }
        let mut saved = save::append(Arc::clone(file), messages.clone()).await;
        for message in messages {
            if saved.is_ok() {
                self.pull.remove(message.delivery.tag);
                self.count_moved(message.position(), &message.delivery);
            } else {
                saved = saved.and(self.keep(message.delivery).await);
            }
        }
        saved
    }

    /// Removes each message whose copy is confirmed, keeps the others, and returns the first error.
    async fn await_confirms(&mut self) -> Result<()> {
        let mut result = Ok(());
        while !self.unconfirmed.is_empty() {
            let confirms = self.unconfirmed.drain(..).map(|(delivery, target, in_flight)| async {
                (delivery, target, in_flight.confirmed().await)
            });
            for (delivery, target, confirmed) in join_all(confirms).await {
                if confirmed.is_ok() {
                    self.pull.remove(delivery.tag);
                }
                let settled = match (confirmed, target) {
                    (Ok(()), Target::Replay { position }) => {
                        self.count_moved(position, &delivery);
                        Ok(())
                    }
                    (Ok(()), Target::SameQueue) => Ok(()),
                    (Err(error), Target::Replay { .. }) => {
                        let is_refused = error.kind() == ErrorKind::Rejected;
                        self.in_doubt += u64::from(error.may_have_been_published() && !is_refused);
                        // The replay's error is the one to report.
                        _ = self.keep(delivery).await;
                        Err(error)
                    }
                    (Err(error), Target::SameQueue) => self.requeue_instead(&delivery, error).await,
                };
                result = result.and(settled);
            }
        }
        result
    }

    /// Settles every delivered message, however the reading ended. If it ended for lack of
    /// messages, checks that it was complete.
    async fn finish(mut self, read: Result<(), EarlyEnd>) -> Result<(), EarlyEnd> {
        let kept = self.keep_prefetched().await;
        let settled = self.settle().await.and(kept);
        let Core { settings, progress, .. } = self.core;
        let ReplayProgress { total, moved, .. } = *progress.borrow();
        let removed = if self.mode.removes() { moved } else { 0 };
        let must_be_complete = settings.requires_complete && self.wants_more();
        let in_doubt = self.in_doubt;
        let report = |error| with_doubt(error, &settings.from, in_doubt);
        let after = match (self.pull.close().await, read) {
            (Err(cause), _) if removed > 0 => {
                Err(report(unacknowledged(&settings.from, removed, cause)))?
            }
            (_, Err(EarlyEnd::Failed(error))) => Err(report(error))?,
            (closed, read) => {
                let after = settled.and(closed).map_err(report)?;
                read.map(|()| after)?
            }
        };
        if must_be_complete {
            self.coverage.check(&*self.link, &settings.from, (total, removed), after).await?;
        }
        Ok(())
    }

    async fn keep_prefetched(&mut self) -> Result<()> {
        // Closing the channel requeues these too, in the same step as the others.
        if self.keep == Keep::Together {
            return Ok(());
        }
        self.pull.cancel().await?;
        while let Some(mut delivery) = self.pull.next().await? {
            if self.mark.take(&mut delivery) {
                self.keep_own_copy(delivery).await?;
            } else {
                self.keep(delivery).await?;
            }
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
) -> Result<T, EarlyEnd> {
    let work = core.lifecycle.closing.run_until_cancelled(work);
    let late = EarlyEnd::Interrupted(ReplayReason::Deadline);
    let done = match deadline {
        None => work.await,
        // A timeout never fires on work that is always ready.
        Some(deadline) if deadline <= Instant::now() => return Err(late),
        Some(deadline) => timeout_at(deadline, work).await.map_err(|_| late)?,
    };
    Ok(done.ok_or(EarlyEnd::Interrupted(ReplayReason::Cancelled))??)
}

fn matches(filter: impl Fn(&QueuedMessage) -> bool, message: &QueuedMessage) -> Result<bool> {
    catch_unwind(AssertUnwindSafe(|| filter(message))).map_err(|_| {
        let text = format!("cannot replay message {}: the filter panicked", message.id());
        Error::new(ErrorKind::Config, text).with_message_id(message.id())
    })
}

fn replayed(core: &Core, into: &str, delivery: &Delivery) -> Outgoing {
    let settings = &core.settings;
    let mut properties = (*delivery.properties).clone();
    let id = match properties.message_id.take().filter(|id| !id.is_empty()) {
        Some(id) => id,
        None => envelope::read(&properties.headers, ReadContext::default()).id,
    };
    if let Some(original) = Destination::of_queued(delivery, &settings.from) {
        original.record(&mut properties, core.client.frame_max());
    }
    let is_own_retry = delay_of(&settings.from).is_some_and(|(home, _)| home == into);
    if is_own_retry && settings.keep_attempts && settings.body.is_none() {
        // Only its wait ends. An inbox must not trust an id that a second copy would not share.
        let mut copy = for_queue(into, properties, || id, delivery.body.clone());
        copy.properties.message_id.take_if(|_| !delivery.properties.has_id());
        return copy;
    }
    let replay = envelope::ReplayStamp {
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

/// The error of a publish is about one message, whereas a whole window was in flight.
fn with_doubt(error: Error, queue: &str, in_doubt: u64) -> Error {
    if in_doubt == 0 {
        return error;
    }
    let doubt = format!(
        "that leaves {} in doubt: possibly delivered, but not counted as replayed and still in \
         {queue:?}",
        counted(in_doubt, "message")
    );
    error.with_advice(&doubt).maybe_published(true)
}

fn unacknowledged(queue: &str, moved: u64, cause: Error) -> Error {
    let text = format!(
        "cannot read queue {queue:?}: the broker did not confirm the acknowledgements; up to {} \
         counted as replayed or discarded may still be in it ({cause})",
        counted(moved, "message")
    );
    Error::new(ErrorKind::Lost, text).with_queue(queue).with_quoted_source(cause)
}
