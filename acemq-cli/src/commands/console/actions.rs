//! Previewed, running and finished actions, and the rules that keep one from acting twice.
//!
//! An action starts at most once. Only one runs on a [`Subject`] at a time, and starting it
//! invalidates every other preview of that subject.

use std::{
    net::SocketAddr,
    num::NonZeroU32,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{
    calls::ChangeError,
    shared::random_id,
    snapshot::Selection,
    stores::{Resolution, SagaChange},
};
use crate::{
    commands::dlq::breakdown::Row,
    failure::{Failure, Result},
};

const PREVIEW_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// How many previews stay in memory. An action that was started always does.
const KEPT: usize = 32;

/// The queue, table, saga or instance that an action changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Queue(String),
    Outbox(String),
    Saga(String),
}

pub(super) enum Task {
    /// Reads a queue into a snapshot. It needs no preview and is not audited.
    Read {
        queue: String,
        is_automatic: bool,
    },
    Move(Move),
    Retry {
        table: String,
        ids: Vec<String>,
    },
    Resolve(Resolution),
    /// Resumes the instances of a saga that have halted at one step.
    ResumeAll {
        table: String,
        saga: String,
        resolutions: Vec<Resolution>,
    },
}

/// Replays or discards dead letters of a snapshot.
pub(super) struct Move {
    pub(super) queue: String,
    pub(super) target: Target,
    pub(super) snapshot: String,
    pub(super) selection: Selection,
    pub(super) body: Option<String>,
    /// Whether it replays to an ordered queue, which the operator accepts with a tick.
    pub(super) reorders: bool,
}

pub(super) enum Target {
    /// Replays to the queues in which the messages failed, by default this one.
    Origin(String),
    /// Discards the messages once they are saved in this file.
    File(PathBuf),
}

impl Task {
    fn subject(&self) -> Subject {
        match self {
            Self::Read { queue, .. } | Self::Move(Move { queue, .. }) => {
                Subject::Queue(queue.clone())
            }
            Self::Retry { table, .. } => Subject::Outbox(table.clone()),
            Self::Resolve(it) => Subject::Saga(format!("{}/{}/{}", it.table, it.saga, it.id)),
            Self::ResumeAll { table, saga, .. } => Subject::Saga(format!("{table}/{saga}")),
        }
    }

    /// The body, reason or note that the operator has typed.
    pub(super) fn typed(&self) -> Option<&str> {
        match self {
            Self::Move(Move { body, .. }) => body.as_deref(),
            Self::Resolve(resolution) => match &resolution.change {
                SagaChange::Cancel { reason: text }
                | SagaChange::RuleOutPivot { note: text }
                | SagaChange::Abandon { note: text }
                | SagaChange::Resolve { note: text, .. } => Some(text),
                SagaChange::Resume | SagaChange::Retry { .. } => None,
            },
            Self::Read { .. } | Self::Retry { .. } | Self::ResumeAll { .. } => None,
        }
    }

    /// The name in the audit log.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Read { .. } => "read",
            Self::Move(Move { target: Target::File(_), .. }) => "discard",
            Self::Move(Move { body: None, .. }) => "replay",
            Self::Move(_) => "edit-and-replay",
            Self::Retry { .. } => "retry-outbox",
            Self::ResumeAll { .. } => "resume-saga",
            Self::Resolve(resolution) => match resolution.change {
                SagaChange::Cancel { .. } => "cancel-saga",
                SagaChange::RuleOutPivot { .. } => "rule-out-pivot",
                SagaChange::Resume => "resume-saga",
                SagaChange::Abandon { .. } => "abandon-saga",
                SagaChange::Resolve { .. } => "resolve-saga",
                SagaChange::Retry { .. } => "retry-compensation",
            },
        }
    }
}

#[derive(Clone, Default)]
pub(super) enum State {
    #[default]
    Previewed,
    /// Expired, or overtaken by another action on the same subject.
    Outdated,
    Running,
    Done,
    /// Done for only some of the previewed items, or for a preview that lacked some that match.
    Partial(Arc<Failure>),
    Stopped,
    Failed(Arc<Failure>),
    /// A change was sent and not answered, so it may have taken effect.
    Unknown(Arc<Failure>),
}

impl From<ChangeError> for State {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Failed(failure) => Self::Failed(Arc::new(failure)),
            ChangeError::InDoubt(failure) => Self::Unknown(Arc::new(failure)),
        }
    }
}

impl State {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Previewed => "preview",
            Self::Outdated => "outdated",
            Self::Running => "running",
            Self::Done => "done",
            Self::Partial(_) => "partial",
            Self::Stopped => "stopped",
            Self::Failed(_) => "failed",
            Self::Unknown(_) => "unknown",
        }
    }

    /// Why the action is not simply done.
    pub(super) fn failure(&self) -> Option<&Failure> {
        match self {
            Self::Partial(failure) | Self::Failed(failure) | Self::Unknown(failure) => {
                Some(failure)
            }
            _ => None,
        }
    }

    pub(super) fn has_started(&self) -> bool {
        !matches!(self, Self::Previewed | Self::Outdated)
    }
}

/// The description of an action that the operator confirms.
#[derive(Default)]
pub(super) struct Preview {
    pub(super) title: String,
    /// Also written to the audit log, so they never hold a message body.
    pub(super) details: Vec<(&'static str, String)>,
    pub(super) count: u64,
    /// The reasons of the selected dead letters.
    pub(super) reasons: Vec<Row>,
    pub(super) warnings: Vec<String>,
    /// The page to return to once the action has had an effect.
    pub(super) back: String,
    /// The page to return to otherwise, which then shows the typed text or the ticks again. Its URL
    /// has a query.
    pub(super) form: Option<String>,
    /// The key under which the browser keeps the typed text until the action is done.
    pub(super) draft_key: Option<String>,
}

pub(super) struct Action {
    pub(super) id: String,
    pub(super) task: Task,
    pub(super) preview: Preview,
    pub(super) started_at: OnceLock<SystemTime>,
    /// The operator who confirmed it, if a trusted proxy has named one.
    pub(super) user: OnceLock<String>,
    /// Why the audit log lacks its outcome.
    pub(super) unaudited: OnceLock<Failure>,
    pub(super) stop: CancellationToken,
    expires: Instant,
    state: Mutex<State>,
    done: AtomicU64,
    total: AtomicU64,
}

impl Action {
    pub(super) fn state(&self) -> State {
        match self.state.lock().clone() {
            State::Previewed if self.expires < Instant::now() => State::Outdated,
            state => state,
        }
    }

    /// How many are done, and of how many.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.done.load(Ordering::Relaxed), self.total.load(Ordering::Relaxed))
    }

    pub(super) fn set_done(&self, done: u64) {
        self.done.store(done, Ordering::Relaxed);
    }

    pub(super) fn set_total(&self, total: u64) {
        self.total.store(total, Ordering::Relaxed);
    }

    pub(super) fn is_read(&self) -> bool {
        matches!(self.task, Task::Read { .. })
    }

    fn runs_on(&self, subject: &Subject) -> bool {
        matches!(self.state(), State::Running) && self.task.subject() == *subject
    }
}

/// A confirmed action on its way to the worker.
pub(super) struct Order {
    pub(super) action: Arc<Action>,
    pub(super) peer: Option<SocketAddr>,
    pub(super) user: Option<String>,
    pub(super) per_second: Option<NonZeroU32>,
}

pub(super) struct Actions {
    /// In the order of their start, or else of their preview. Holding this lock makes a start atomic.
    all: Mutex<Vec<Arc<Action>>>,
    /// Holds at most one order per subject.
    orders: mpsc::UnboundedSender<Order>,
    /// Stops every action, including later ones.
    pub(super) closing: CancellationToken,
}

impl Actions {
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Order>) {
        let (orders, received) = mpsc::unbounded_channel();
        (Self { all: Mutex::default(), orders, closing: CancellationToken::new() }, received)
    }

    /// Registers a preview. If the subject is busy, the preview is outdated from the start.
    pub(super) fn preview(&self, task: Task, preview: Preview) -> Result<Arc<Action>> {
        let action = Arc::new(Action {
            id: random_id()?,
            task,
            started_at: OnceLock::new(),
            user: OnceLock::new(),
            unaudited: OnceLock::new(),
            stop: self.closing.child_token(),
            expires: Instant::now() + PREVIEW_LIFETIME,
            state: Mutex::default(),
            done: AtomicU64::new(0),
            total: AtomicU64::new(preview.count),
            preview,
        });
        let mut all = self.all.lock();
        let subject = action.task.subject();
        if all.iter().any(|other| other.runs_on(&subject)) {
            *action.state.lock() = State::Outdated;
        }
        all.push(Arc::clone(&action));
        forget_oldest_previews(&mut all);
        Ok(action)
    }

    /// Starts a previewed action. Does nothing in any other state, so a repeated request is harmless.
    pub(super) fn confirm(&self, order: Order) {
        let mut all = self.all.lock();
        let subject = order.action.task.subject();
        let known = all.iter().position(|action| Arc::ptr_eq(action, &order.action));
        let (Some(index), State::Previewed) = (known, order.action.state()) else { return };
        all[index..].rotate_left(1);
        order.action.started_at.get_or_init(SystemTime::now);
        for other in all.iter().filter(|other| other.task.subject() == subject) {
            if !other.state().has_started() {
                *other.state.lock() = State::Outdated;
            }
        }
        if let Some(user) = &order.user {
            order.action.user.get_or_init(|| user.clone());
        }
        *order.action.state.lock() = State::Running;
        // The worker is gone only when the process is about to exit.
        self.orders.send(order).ok();
    }

    /// Starts to read a queue, unless it is busy.
    pub(super) fn read(&self, queue: &str, is_automatic: bool) -> Result {
        let task = Task::Read { queue: queue.to_owned(), is_automatic };
        let action = self.preview(task, Preview::default())?;
        self.confirm(Order { action, peer: None, user: None, per_second: None });
        Ok(())
    }

    pub(super) fn finish(&self, action: &Action, state: State) {
        let mut all = self.all.lock();
        *action.state.lock() = state;
        all.retain(|other| !(other.is_read() && other.id == action.id));
    }

    pub(super) fn find(&self, id: &str) -> Option<Arc<Action>> {
        self.all.lock().iter().find(|action| action.id == id && !action.is_read()).cloned()
    }

    pub(super) fn running_on(&self, queue: &str) -> Option<Arc<Action>> {
        self.running(&Subject::Queue(queue.to_owned()))
    }

    /// The action that is running on the subject of this one.
    pub(super) fn running_beside(&self, action: &Action) -> Option<Arc<Action>> {
        self.running(&action.task.subject())
    }

    fn running(&self, subject: &Subject) -> Option<Arc<Action>> {
        self.all.lock().iter().find(|action| action.runs_on(subject)).cloned()
    }

    /// The actions that were started, newest first.
    pub(super) fn started(&self) -> Vec<Arc<Action>> {
        self.all
            .lock()
            .iter()
            .rev()
            .filter(|action| action.state().has_started())
            .cloned()
            .collect()
    }
}

fn forget_oldest_previews(all: &mut Vec<Arc<Action>>) {
    let is_preview = |action: &Action| !action.state().has_started();
    let mut excess = all.iter().filter(|action| is_preview(action)).count().saturating_sub(KEPT);
    all.retain(|action| {
        let is_forgotten = excess > 0 && is_preview(action);
        excess -= usize::from(is_forgotten);
        !is_forgotten
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn preview(actions: &Actions, table: &str) -> Arc<Action> {
        let task = Task::Retry { table: table.into(), ids: Vec::new() };
        actions.preview(task, Preview::default()).unwrap()
    }

    fn confirm(actions: &Actions, action: &Arc<Action>) {
        actions.confirm(Order {
            action: Arc::clone(action),
            peer: None,
            user: None,
            per_second: None,
        });
    }

    #[test]
    fn action_starts_once_and_outdates_other_previews() {
        let (actions, orders) = Actions::new();
        let [first, rival, unrelated] = ["a", "a", "b"].map(|table| preview(&actions, table));
        confirm(&actions, &first);
        let meanwhile = preview(&actions, "a");
        actions.finish(&first, State::Done);
        for action in [&first, &rival, &meanwhile] {
            confirm(&actions, action);
        }
        assert_eq!(orders.len(), 1);
        let states = [&first, &rival, &meanwhile, &unrelated].map(|action| action.state().name());
        assert_eq!(states, ["done", "outdated", "outdated", "preview"]);
    }

    #[test]
    fn old_previews_are_evicted_but_not_running_actions() {
        let (actions, orders) = Actions::new();
        let [running, old] = ["a", "b"].map(|table| preview(&actions, table));
        confirm(&actions, &running);
        (0..KEPT).for_each(|_| drop(preview(&actions, "c")));
        assert!(actions.find(&running.id).is_some());
        confirm(&actions, &old);
        assert_eq!(orders.len(), 1);
    }
}
