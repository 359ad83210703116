//! The handle of a running replay.

use std::{
    fmt,
    fs::File,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::Instant,
};
use tokio_util::sync::DropGuard;

use super::{QueuedMessage, ReplayOutcome, ReplayProgress, ReplayReason, pass, safety::Safety};
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    rate_limit::RateLimit,
    runtime::{Component, Lifecycle, Phase, Report},
    util::BoxFuture,
};

pub(super) type Filter = Box<dyn Fn(&QueuedMessage) -> bool + Send + Sync>;
pub(super) type Observer = Box<dyn Fn(&QueuedMessage) + Send + Sync>;

/// A background replay. Created by [`ReplayBuilder::start`](super::ReplayBuilder::start).
///
/// Dropping it stops the replay; the messages in flight are settled in the background. Use
/// [`close`](Self::close) to wait for that and get the outcome.
#[must_use = "dropping a replay stops it"]
pub struct Replay {
    core: Arc<Core>,
    _cancel: DropGuard,
}

#[derive(Default)]
pub(super) struct Settings {
    pub(super) from: Arc<str>,
    /// `None` discards.
    pub(super) into: Option<String>,
    /// Whether `into` also takes the messages that failed in another queue.
    pub(super) redirects: bool,
    /// Receives each message before it is discarded.
    pub(super) save_to: Option<Arc<File>>,
    pub(super) requires_complete: bool,
    pub(super) limit: u64,
    pub(super) deadline: Option<Duration>,
    pub(super) filter: Option<Filter>,
    pub(super) on_moved: Option<Observer>,
    pub(super) rate_limit: Option<RateLimit>,
    /// A replacement body, and its content type if that changes too.
    pub(super) body: Option<(Bytes, Option<String>)>,
    pub(super) keep_attempts: bool,
    pub(super) dry_run: bool,
    pub(super) safety: Safety,
}

pub(super) struct Core {
    pub(super) client: Client,
    pub(super) settings: Settings,
    pub(super) progress: watch::Sender<ReplayProgress>,
    pub(super) lifecycle: Lifecycle,
    outcome: OnceLock<ReplayOutcome>,
}

impl Replay {
    pub(super) fn start(client: Client, settings: Settings) -> Self {
        let core = Core::new(client, settings);
        if !core.client.register(Phase::Producers, &core) {
            core.lifecycle.closing.cancel();
        }
        let running = Arc::clone(&core);
        core.lifecycle.spawn(async move { running.finish(running.run(None).await) }, || ());
        Self { _cancel: core.lifecycle.closing.clone().drop_guard(), core }
    }

    /// The current progress.
    #[must_use]
    pub fn progress(&self) -> ReplayProgress {
        *self.core.progress.borrow()
    }

    /// Subscribes to progress updates.
    #[must_use]
    pub fn progresses(&self) -> watch::Receiver<ReplayProgress> {
        self.core.progress.subscribe()
    }

    /// Waits for the replay to finish.
    ///
    /// # Cancellation
    /// Dropping the future does not stop the replay.
    pub async fn outcome(&self) -> ReplayOutcome {
        self.core.lifecycle.finished().await;
        self.core.outcome.get().cloned().unwrap_or_else(|| self.core.cancelled())
    }

    /// Stops reading, settles the messages already published and requeues the rest. Has no effect
    /// on a finished replay.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn close(&self) -> ReplayOutcome {
        self.core.lifecycle.closing.cancel();
        self.outcome().await
    }
}

/// Starts the pass behind a peek, which returns the number of messages that were ready. The task
/// outlives a dropped peek, so that the messages in flight are settled; closing the client ends it.
pub(super) fn spawn_peek(
    client: Client,
    settings: Settings,
    viewer: mpsc::Sender<QueuedMessage>,
) -> JoinHandle<(u64, Result<()>)> {
    let running = Core::new(client, settings);
    // Handlers may still peek while their client drains.
    running.client.register(Phase::Producers, &running);
    let core = Arc::clone(&running);
    let task = async move {
        let read = core.run(Some(viewer)).await.and_then(|reason| match reason {
            ReplayReason::Cancelled => {
                let text =
                    format!("cannot read queue {:?}: the client is closed", core.settings.from);
                Err(Error::new(ErrorKind::Closed, text))
            }
            _ => Ok(()),
        });
        (core.progress.borrow().total, read)
    };
    running.lifecycle.spawn(task, || ())
}

impl Core {
    fn new(client: Client, settings: Settings) -> Arc<Self> {
        Arc::new(Self {
            client,
            settings,
            progress: watch::Sender::new(ReplayProgress::default()),
            lifecycle: Lifecycle::default(),
            outcome: OnceLock::new(),
        })
    }

    async fn run(&self, viewer: Option<mpsc::Sender<QueuedMessage>>) -> Result<ReplayReason> {
        let finished = self.lifecycle.until_deadline(pass::run(self, viewer)).await;
        finished.unwrap_or_else(|| Err(self.timed_out()))
    }

    fn timed_out(&self) -> Error {
        let queue = &*self.settings.from;
        let text = format!(
            "cannot stop reading queue {queue:?}: the drain timeout passed; messages in flight may \
             be duplicated"
        );
        Error::new(ErrorKind::Timeout, text).with_queue(queue)
    }

    fn cancelled(&self) -> ReplayOutcome {
        let progress = *self.progress.borrow();
        ReplayOutcome {
            moved: progress.moved,
            skipped: progress.skipped,
            reason: ReplayReason::Cancelled,
            error: None,
        }
    }

    fn finish(&self, result: Result<ReplayReason>) {
        let reason = *result.as_ref().unwrap_or(&ReplayReason::Failed);
        let outcome =
            ReplayOutcome { reason, error: result.err().map(Arc::new), ..self.cancelled() };
        let settings = &self.settings;
        match outcome.error() {
            None => tracing::info!(
                from = %settings.from, into = settings.into, dry_run = settings.dry_run, %outcome,
                "a replay has ended"
            ),
            Some(error) => tracing::warn!(
                from = %settings.from, into = settings.into, dry_run = settings.dry_run, %outcome,
                %error, "a replay has ended"
            ),
        }
        self.outcome.get_or_init(|| outcome);
    }
}

impl Component for Core {
    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.lifecycle.shutdown(deadline).await;
            if self.lifecycle.has_timed_out() { Err(self.timed_out()) } else { Ok(()) }
        })
    }

    /// A replay is expected to end, and reports failures in its outcome.
    fn report(&self) -> Option<Report> {
        None
    }

    fn in_flight(&self) -> Option<String> {
        let settings = &self.settings;
        let runs = self.lifecycle.is_running();
        runs.then(|| match &settings.into {
            Some(into) => format!("a replay from \"{}\" into \"{into}\"", settings.from),
            None if settings.dry_run => format!("reading \"{}\"", settings.from),
            None => format!("discarding from \"{}\"", settings.from),
        })
    }
}

impl fmt::Debug for Replay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay")
            .field("from", &self.core.settings.from)
            .field("into", &self.core.settings.into)
            .field("progress", &self.progress())
            .finish_non_exhaustive()
    }
}
