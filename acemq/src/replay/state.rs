//! The state that a replay's handle shares with its pass.

use std::sync::{Arc, OnceLock};

use tokio::{sync::watch, time::Instant};

use super::{
    outcome::{ReplayOutcome, ReplayProgress, ReplayReason},
    settings::Settings,
};
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    runtime::{Component, Lifecycle, Report},
    util::BoxFuture,
};

pub(super) struct Core {
    pub(super) client: Client,
    pub(super) settings: Settings,
    pub(super) progress: watch::Sender<ReplayProgress>,
    pub(super) lifecycle: Lifecycle,
    pub(super) outcome: OnceLock<ReplayOutcome>,
}

impl Core {
    pub(super) fn new(client: Client, settings: Settings) -> Arc<Self> {
        Arc::new(Self {
            client,
            settings,
            progress: watch::Sender::new(ReplayProgress::default()),
            lifecycle: Lifecycle::default(),
            outcome: OnceLock::new(),
        })
    }

    pub(super) fn timed_out(&self) -> Error {
        let queue = &*self.settings.from;
        let text = format!(
            "cannot stop reading queue {queue:?}: the drain timeout passed; messages in flight may \
             be duplicated"
        );
        Error::new(ErrorKind::Timeout, text).with_queue(queue)
    }

    pub(super) fn cancelled(&self) -> ReplayOutcome {
        let progress = *self.progress.borrow();
        ReplayOutcome {
            moved: progress.moved,
            skipped: progress.skipped,
            reason: ReplayReason::Cancelled,
            error: None,
        }
    }

    pub(super) fn finish(&self, result: Result<ReplayReason>) {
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
