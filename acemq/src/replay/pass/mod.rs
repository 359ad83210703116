//! One pass over a queue: read, select, publish, and acknowledge what the broker has confirmed.

mod finish;
mod open;
mod settle;

use std::{
    collections::HashMap,
    fs::File,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};

use super::{
    copy::replayed,
    coverage::{Coverage, incomplete, other_reader},
    keep::{Keep, Mark},
    outcome::ReplayReason,
    pull::{Pull, WINDOW, inspect},
    queued::QueuedMessage,
    safety::{Source, reorders},
    settings::Settings,
    state::Core,
};
use crate::{
    connection::{PendingConfirm, WaitBudget},
    error::{Error, ErrorKind, Result},
    rate_limit::WaitOutcome,
    topology::names::delay_of,
    transport::{Delivery, Link},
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
        if let Some(mut pass) =
            until_stopped(core, deadline, Pass::open(core, deadline, viewer)).await?
        {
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

struct Pass<'a> {
    core: &'a Core,
    deadline: Option<Instant>,
    mode: Mode<'a>,
    link: Arc<dyn Link>,
    source: Source,
    pull: Pull,
    keep: Keep,
    mark: Mark,
    coverage: Coverage,
    budget: WaitBudget,
    /// The target queues that are known to exist, and whether their order is unknown.
    targets: HashMap<String, bool>,
    /// Messages of the current window whose copies are in flight.
    unconfirmed: Vec<(Delivery, Target, PendingConfirm)>,
    /// Messages of the current window to discard once they are saved.
    unsaved: Vec<QueuedMessage>,
    selected: u64,
    /// Replayed copies that were written, and that the broker has neither confirmed nor refused.
    in_doubt: u64,
    republished: Republished,
}

/// The copies in the queue that is read whose originals may remain there too.
#[derive(Clone, Copy, Default)]
struct Republished {
    /// Confirmed copies. Only the round trip that ends the next window shows that the broker has the
    /// acks of their originals.
    in_window: u64,
    in_previous_window: u64,
    /// Written, but neither confirmed nor refused. Their originals are requeued.
    in_doubt: u64,
}

impl Republished {
    fn next_window(&mut self) {
        self.in_previous_window = mem::take(&mut self.in_window);
    }

    fn most_doubled(self, has_every_ack: bool) -> u64 {
        self.in_doubt + if has_every_ack { 0 } else { self.in_window + self.in_previous_window }
    }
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
        if settings.requires_complete {
            match inspect(&*self.link, &settings.from, "read").await {
                Ok(queue) if queue.consumers > 1 => return Err(other_reader(&settings.from).into()),
                // The reply can be behind a whole queue's deliveries. The end of the pass checks again.
                Err(error) if error.kind() != ErrorKind::Timeout => return Err(error.into()),
                _ => {}
            }
        }
        let mut refusal = None;
        // A rotation has to finish for the queue to keep its order.
        while !self.pull.has_reached_bound() && (self.wants_more() || self.keep == Keep::Rotate) {
            let next = until_stopped(self.core, self.deadline, self.pull.next()).await?;
            let Some(mut delivery) = next else {
                self.end_window().await?;
                if !self.pull.next_window().await? {
                    break;
                }
                self.republished.next_window();
                continue;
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
            let taken =
                if refusal.is_none() { self.take(position, &delivery).await } else { Ok(false) };
            match taken {
                Ok(true) => {}
                Ok(false) => self.keep(delivery).await?,
                Err(EarlyEnd::Failed(error))
                    if self.keep == Keep::Rotate
                        && matches!(error.kind(), ErrorKind::Config | ErrorKind::NotFound) =>
                {
                    self.keep(delivery).await?;
                    refusal = Some(error);
                }
                Err(stop) => {
                    self.keep(delivery).await?;
                    return Err(stop);
                }
            }
            if self.keep == Keep::Together && position.is_multiple_of(WINDOW.into()) {
                // Bounds the duplicates that a crash can leave, as the end of a window does.
                self.settle().await?;
                self.pull.acknowledge().await?;
            }
        }
        let settled = self.settle().await;
        Ok(refusal.map_or(settled, Err)?)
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

    /// The queue to replay a message to, which must exist and need no order.
    async fn target(&mut self, into: &str, message: QueuedMessage) -> Result<String> {
        let settings = &self.core.settings;
        let target = if settings.redirects { into } else { message.replay_target(into) };
        if !self.targets.contains_key(target) {
            if self.link.inspect_queue(target).await?.is_none() {
                let text = format!(
                    "cannot replay message {} to queue {target:?}, in which it failed: there is no \
                     such queue; choose a target with `into_queue()` (CLI: --to)",
                    message.id()
                );
                return Err(Error::new(ErrorKind::NotFound, text).with_queue(target));
            }
            let may_be_ordered = check_target(&*self.link, settings, target).await?;
            self.targets.insert(target.to_owned(), may_be_ordered);
        }
        if self.targets[target] && message.envelope().ordering_key().is_some() {
            return Err(reorders(
                target,
                "the message has an ordering key, the queue's arguments cannot be read",
            ));
        }
        Ok(target.to_owned())
    }

    /// Waits until the rate limit allows the next copy.
    async fn pace(&mut self) -> Result<(), EarlyEnd> {
        let (core, deadline) = (self.core, self.deadline);
        let Some(limit) = &core.settings.rate_limit else { return Ok(()) };
        let admit = |max_wait| until_stopped(core, deadline, limit.admit(1, max_wait, || true));
        if admit(LONG_WAIT).await? != WaitOutcome::Started {
            self.settle().await?;
            admit(Duration::MAX).await?;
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

/// Fails if `target` is ordered, unless that is allowed. Returns whether it may still be.
async fn check_target(link: &dyn Link, settings: &Settings, target: &str) -> Result<bool> {
    // A waiting retry has already left its place.
    let is_own_retry = delay_of(&settings.from).is_some_and(|(home, _)| home == target);
    if settings.safety.allow_reorder || is_own_retry {
        return Ok(false);
    }
    match settings.safety.facts(link, target).await?.is_single_active() {
        Some(true) => Err(reorders(target, "it is ordered")),
        is_ordered => Ok(is_ordered.is_none()),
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
