//! The start and shutdown of a background component.
//!
//! A component has one task. A graceful shutdown sets a deadline and cancels `closing`. The task
//! enforces the deadline itself, with [`Lifecycle::until_deadline`] or [`Lifecycle::drain`], so the
//! shutdown stays bounded if its caller is cancelled.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::watch,
    task::{AbortHandle, JoinHandle},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The time allowed after the deadline for each cleanup step, such as releasing a claim or flushing
/// acks.
pub(crate) const GRACE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    /// Start no new work and stop waiting.
    pub(crate) closing: CancellationToken,
    /// Cancel running work: the deadline has passed or the handle was dropped.
    pub(crate) abort: CancellationToken,
    finished: CancellationToken,
    timed_out: AtomicBool,
    deadline: watch::Sender<Option<Instant>>,
    task: OnceLock<AbortHandle>,
}

impl Lifecycle {
    /// Spawns the component's task. `on_exit` runs however it ends: also on a panic, or if it is
    /// dropped before its first poll.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
        on_exit: impl FnOnce() + Send + 'static,
    ) -> JoinHandle<T> {
        let exit = (OnDrop(Some(on_exit)), self.finished.clone().drop_guard());
        let task = tokio::spawn(async move {
            let _exit = exit;
            task.await
        });
        self.task.get_or_init(|| task.abort_handle());
        task
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.is_cancelled()
    }

    /// Whether the task was spawned and has not ended.
    pub(crate) fn is_running(&self) -> bool {
        self.task.get().is_some() && !self.is_finished()
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.finished.is_cancelled()
    }

    /// Whether [`until_deadline`](Self::until_deadline) had to drop its work.
    pub(crate) fn has_timed_out(&self) -> bool {
        self.timed_out.load(Ordering::Relaxed)
    }

    /// Begins a graceful shutdown. The earliest deadline applies.
    pub(crate) fn close_by(&self, deadline: Instant) {
        self.deadline.send_modify(|set| *set = Some(set.map_or(deadline, |set| set.min(deadline))));
        self.closing.cancel();
    }

    /// Shuts down gracefully and waits until the task has ended.
    pub(crate) async fn shutdown(&self, deadline: Instant) {
        self.close_by(deadline);
        self.finished().await;
    }

    /// Waits until the task has ended, if there is one.
    pub(crate) async fn finished(&self) {
        if self.task.get().is_some() {
            self.finished.cancelled().await;
        }
    }

    /// Stops immediately, because the handle was dropped.
    pub(crate) fn stop(&self) {
        // `abort` comes first: work that `closing` wakes must not publish anything.
        self.abort.cancel();
        self.closing.cancel();
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }

    /// Warns if a handle is dropped without `close`, because the work then stops unnoticed.
    pub(crate) fn warn_if_running(&self, component: &str, name: &str) {
        if self.is_running() && !self.is_closing() && !std::thread::panicking() {
            tracing::warn!(
                "the {component} {name:?} has stopped because its handle was dropped; keep the \
                 handle, and call `close` for a graceful shutdown"
            );
        }
    }

    /// Runs `work` unless the component begins to close first.
    pub(crate) async fn unless_closing<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.closing.cancelled() => None,
            done = work => Some(done),
        }
    }

    /// Runs `work` until the shutdown deadline. At the deadline it is dropped.
    pub(crate) async fn until_deadline<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.expired() => {
                self.timed_out.store(true, Ordering::Relaxed);
                None
            }
        }
    }

    /// Waits for `tasks` until the deadline, and returns how many had to be cancelled.
    pub(crate) async fn drain(&self, tasks: &TaskTracker) -> usize {
        tasks.close();
        tokio::select! {
            biased;
            () = tasks.wait() => return 0,
            () = self.expired() => {}
        }
        let running = tasks.len();
        self.abort.cancel();
        // A task that never yields cannot be cancelled, so this wait is bounded too.
        let _ = timeout(GRACE * 2, tasks.wait()).await;
        running
    }

    /// The shutdown deadline, or now if there is none.
    pub(crate) fn deadline(&self) -> Instant {
        self.deadline.borrow().unwrap_or_else(Instant::now)
    }

    /// The bound for a cleanup step: the deadline, but at least [`GRACE`] from now.
    pub(crate) fn cleanup_deadline(&self) -> Instant {
        self.deadline().max(Instant::now() + GRACE)
    }

    async fn expired(&self) {
        let mut deadlines = self.deadline.subscribe();
        loop {
            let deadline = *deadlines.borrow_and_update();
            tokio::select! {
                _ = deadlines.changed() => {}
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return,
            }
        }
    }
}

struct OnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        if let Some(call) = self.0.take() {
            call();
        }
    }
}
