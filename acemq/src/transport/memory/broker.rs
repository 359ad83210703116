//! One broker: its locked state and its timer task.

use std::{
    fmt, mem,
    sync::{Arc, Weak},
    task::Waker,
};

use tokio::{
    runtime::Handle,
    sync::{Notify, watch},
    task::JoinHandle,
    time::sleep_until,
};
use tokio_util::task::TaskTracker;

use super::state::{Id, State};
use crate::{
    error::Result,
    transport::{ConfirmSender, LinkState, PublishFailure},
    util::{BoxFuture, sync::Mutex},
};

/// Counts the outbox records that a test waits for.
pub(crate) type Backlog = Arc<dyn Fn() -> BoxFuture<'static, Result<u64>> + Send + Sync>;

/// Describes the work of a saga that a test waits for, if it has any.
pub(crate) type SagaActivity =
    Arc<dyn Fn(SagaDelays) -> BoxFuture<'static, Result<Option<String>>> + Send + Sync>;

/// How a saga instance in a retry delay counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SagaDelays {
    Busy,
    Idle,
}

pub(super) struct Broker {
    name: String,
    state: Mutex<State>,
    /// Orders the state notifications.
    notifying: Mutex<()>,
    /// Wakes the timer task.
    new_deadline: Arc<Notify>,
    timer: Mutex<Option<JoinHandle<()>>>,
    pub(super) unreported_acks: TaskTracker,
    pub(super) outboxes: Mutex<Vec<Backlog>>,
    pub(super) sagas: Mutex<Vec<SagaActivity>>,
}

impl Broker {
    pub(super) fn start(name: &str) -> Arc<Self> {
        Arc::new(Self {
            name: name.to_owned(),
            state: Mutex::new(State::new()),
            notifying: Mutex::default(),
            new_deadline: Arc::default(),
            timer: Mutex::default(),
            unreported_acks: TaskTracker::new(),
            outboxes: Mutex::default(),
            sagas: Mutex::default(),
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Locks the state, runs the due timers and then `act`. The resulting effects run after
    /// unlocking.
    pub(super) fn act<R>(self: &Arc<Self>, act: impl FnOnce(&mut State) -> R) -> R {
        let (result, effects) = {
            let mut state = self.state.lock();
            state.expire_due();
            let result = act(&mut state);
            (result, mem::take(&mut state.effects))
        };
        if effects.new_deadline {
            self.spawn_timer();
        }
        effects.changed.iter().for_each(|&link| self.notify(link));
        effects.perform();
        result
    }

    /// Sends a link its current state. It is read under `notifying`, so the last notification is
    /// never stale.
    fn notify(&self, link: Id) {
        let _in_order = self.notifying.lock();
        let Some((link, now)) = self.state.lock().link_state(link) else { return };
        announce(&link, now);
    }

    /// Starts the timer task if necessary, and wakes it.
    ///
    /// The task ends with its runtime, which a broker may outlive. Without a runtime, timers run at
    /// the next operation.
    fn spawn_timer(self: &Arc<Self>) {
        let mut timer = self.timer.lock();
        if timer.as_ref().is_none_or(JoinHandle::is_finished)
            && let Ok(runtime) = Handle::try_current()
        {
            *timer = Some(
                runtime.spawn(watch_deadlines(Arc::downgrade(self), self.new_deadline.clone())),
            );
        }
        self.new_deadline.notify_one();
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(timer) = self.timer.lock().take() {
            timer.abort();
        }
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("name", &self.name).finish_non_exhaustive()
    }
}

async fn watch_deadlines(broker: Weak<Broker>, new_deadline: Arc<Notify>) {
    loop {
        let Some(next) = broker.upgrade().map(|broker| broker.act(|state| state.next_deadline()))
        else {
            return;
        };
        match next {
            None => new_deadline.notified().await,
            Some(deadline) => tokio::select! {
                () = sleep_until(deadline) => {}
                () = new_deadline.notified() => {}
            },
        }
    }
}

/// Work to do after unlocking, because it may run or wake code that uses the broker.
#[derive(Default)]
pub(super) struct Effects {
    /// Consumers with a new event.
    pub(super) wake: Vec<Waker>,
    /// The results of publishes that a block had held.
    pub(super) answers: Vec<(ConfirmSender, Result<(), PublishFailure>)>,
    /// Links whose state has changed.
    pub(super) changed: Vec<Id>,
    /// Links that ended, and why.
    pub(super) ended: Vec<(watch::Sender<LinkState>, String)>,
    /// Whether the timer task must be woken.
    pub(super) new_deadline: bool,
}

impl Effects {
    fn perform(self) {
        for (link, reason) in self.ended {
            announce(&link, LinkState::Ended(reason));
        }
        for (answer, verdict) in self.answers {
            answer.complete(verdict);
        }
        for waker in self.wake {
            waker.wake();
        }
    }
}

/// Updates a link's state. `Ended` is final.
fn announce(link: &watch::Sender<LinkState>, now: LinkState) {
    link.send_if_modified(|state| state.update(now));
}
