//! The handle of a running replay.

use std::{fmt, sync::Arc};

use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_util::sync::DropGuard;

use super::{
    outcome::{ReplayOutcome, ReplayProgress, ReplayReason},
    pass,
    queued::QueuedMessage,
    settings::Settings,
    state::Core,
};
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    runtime::Phase,
};

/// A background replay. Created by [`ReplayBuilder::start`](super::ReplayBuilder::start).
///
/// Dropping it stops the replay; the messages in flight are settled in the background. Use
/// [`close`](Self::close) to wait for that and get the outcome.
#[must_use = "dropping a replay stops it"]
pub struct Replay {
    core: Arc<Core>,
    _cancel: DropGuard,
}

impl Replay {
    pub(super) fn start(client: Client, settings: Settings) -> Self {
        let core = Core::new(client, settings);
        if !core.client.register(Phase::Producers, &core) {
            core.lifecycle.closing.cancel();
        }
        let running = Arc::clone(&core);
        core.lifecycle.spawn(async move { running.finish(run(&running, None).await) }, || ());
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
        let read = run(&core, Some(viewer)).await.and_then(|reason| match reason {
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

async fn run(core: &Core, viewer: Option<mpsc::Sender<QueuedMessage>>) -> Result<ReplayReason> {
    let finished = core.lifecycle.until_deadline(pass::run(core, viewer)).await;
    finished.unwrap_or_else(|| Err(core.timed_out()))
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
