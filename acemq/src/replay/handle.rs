//! The handle of a running replay.

use std::{
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::Instant,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{QueuedMessage, ReplayOutcome, ReplayProgress, ReplayReason, pass};
use crate::{
    connection::{Client, Part, Report},
    error::{Error, ErrorKind, Result},
    transport::BoxFuture,
};

pub(super) type Filter = Box<dyn Fn(&QueuedMessage) -> bool + Send + Sync>;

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
    pub(super) limit: u64,
    pub(super) deadline: Option<Duration>,
    pub(super) filter: Option<Filter>,
    pub(super) keep_attempts: bool,
    pub(super) dry_run: bool,
    pub(super) allow_requeue: bool,
}

pub(super) struct Core {
    pub(super) client: Client,
    pub(super) settings: Settings,
    pub(super) progress: watch::Sender<ReplayProgress>,
    pub(super) closing: CancellationToken,
    outcome: watch::Sender<Option<ReplayOutcome>>,
}

impl Replay {
    pub(super) fn start(client: Client, settings: Settings) -> Self {
        let core = Core::new(client, settings);
        if !core.register() {
            core.closing.cancel();
        }
        // Whoever waits does not wait in vain, also where the task is dropped before its first poll.
        let ended = Ended(Arc::clone(&core));
        tokio::spawn(async move { ended.tell(pass::run(&ended.0, None).await) });
        Self { _cancel: core.closing.clone().drop_guard(), core }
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
        let mut outcomes = self.core.outcome.subscribe();
        let ended = outcomes.wait_for(Option::is_some).await;
        match ended.as_deref() {
            Ok(Some(outcome)) => outcome.clone(),
            // The sender is ours, and what was waited for is there.
            Ok(None) | Err(_) => self.core.cut_off(),
        }
    }

    /// Stops reading, settles the messages already published and requeues the rest. Has no effect
    /// on a finished replay.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn close(&self) -> ReplayOutcome {
        self.core.closing.cancel();
        self.outcome().await
    }
}

/// Starts the pass behind a peek, which returns the number of messages that were ready. The task
/// outlives a dropped peek, so that the messages in flight are settled; closing the client ends it.
pub(super) fn spawn_peek(
    client: Client,
    settings: Settings,
    viewer: mpsc::Sender<QueuedMessage>,
) -> JoinHandle<Result<u64>> {
    let ended = Ended(Core::new(client, settings));
    // Handlers may still peek while their client drains.
    ended.0.register();
    tokio::spawn(async move {
        let core = &ended.0;
        match pass::run(core, Some(viewer)).await? {
            ReplayReason::Cancelled => {
                let text = format!("read queue {:?}: the client is closed", core.settings.from);
                Err(Error::new(ErrorKind::Closed, text))
            }
            _ => Ok(core.progress.borrow().total),
        }
    })
}

impl Core {
    fn new(client: Client, settings: Settings) -> Arc<Self> {
        Arc::new(Self {
            client,
            settings,
            progress: watch::Sender::new(ReplayProgress::default()),
            closing: CancellationToken::new(),
            outcome: watch::Sender::new(None),
        })
    }

    /// Has the client stop this pass when it closes. Returns `false` if it is closing already.
    fn register(self: &Arc<Self>) -> bool {
        self.client.owns_relay(Arc::downgrade(self) as Weak<dyn Part>)
    }

    /// The outcome of a pass that was dropped.
    fn cut_off(&self) -> ReplayOutcome {
        let progress = *self.progress.borrow();
        ReplayOutcome {
            moved: progress.moved,
            skipped: progress.skipped,
            reason: ReplayReason::Cancelled,
            error: None,
        }
    }
}

struct Ended(Arc<Core>);

impl Ended {
    fn tell(&self, result: Result<ReplayReason>) {
        let reason = *result.as_ref().unwrap_or(&ReplayReason::Failed);
        let outcome =
            ReplayOutcome { reason, error: result.err().map(Arc::new), ..self.0.cut_off() };
        let settings = &self.0.settings;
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
        self.0.outcome.send_replace(Some(outcome));
    }
}

impl Drop for Ended {
    fn drop(&mut self) {
        self.0.outcome.send_if_modified(|outcome| {
            let cut_off = outcome.is_none();
            if cut_off {
                *outcome = Some(self.0.cut_off());
            }
            cut_off
        });
    }
}

impl Part for Core {
    fn stop(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.closing.cancel();
            let mut outcomes = self.outcome.subscribe();
            let ended = tokio::time::timeout_at(deadline, outcomes.wait_for(Option::is_some)).await;
            ended.map(drop).map_err(|_| {
                let queue = &*self.settings.from;
                let text = format!(
                    "stop reading queue {queue:?}: the drain timeout passed; messages in flight \
                     may be duplicated"
                );
                Error::new(ErrorKind::Timeout, text).with_queue(queue)
            })
        })
    }

    /// It comes to its end, and has an outcome then.
    fn report(&self) -> Option<Report> {
        None
    }

    fn in_hand(&self) -> Option<String> {
        let settings = &self.settings;
        let runs = self.outcome.borrow().is_none();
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
