//! The public handle and builder of a saga worker.
//!
//! A worker's `poller` claims due instances up to its concurrency, and gives each to the engine's runner.
//! `gauges` and `lag` read the store now and then, for metrics and health.
//!
//! If the database answers, but keeps rejecting one instance's progress, that step runs again every minute, and
//! occupies a slot for about five seconds. Health is degraded until 90 s after the last rejection. A step that
//! merely fails does not affect health: it raises the gauge `acemq.saga.retrying`. A replica that has lost an
//! instance's lease can no longer commit its step.

mod gauges;
mod lag;
mod poller;
pub(super) mod worker_state;

use std::{fmt, sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};

use self::{
    poller::Poller,
    worker_state::{MAX_CONCURRENCY, SagaWorkerCounters, SagaWorkerState, Settings, Shared},
};
use super::{engine::Engine, store::SagaStore};
use crate::{
    connection::Client,
    error::Result,
    runtime::{Component as _, Phase},
    util::clock::CENTURY,
};

const DEFAULT_CONCURRENCY: usize = 10;
const DEFAULT_POLL_INTERVAL: Duration = Duration::from_secs(1);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
const DEFAULT_DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// A worker builder, returned by [`DurableSaga::worker`](super::DurableSaga::worker).
#[must_use = "a worker does nothing until it is started"]
pub struct SagaWorkerBuilder<S> {
    engine: Arc<Engine<S>>,
    settings: Settings,
    client: Option<Client>,
}

/// Runs durable saga instances in the background. It claims instances that are new, are due for a
/// retry, have a reply or reply timeout, or have an expired lease. Any number of workers and
/// processes can share a store.
///
/// Dropping it stops it immediately, and other workers resume its instances when their leases
/// expire. [`close`](Self::close) lets running steps finish. Close it before the client and pool
/// that its steps use. An [owning](SagaWorkerBuilder::owned_by) client closes it automatically.
#[must_use = "dropping a worker stops it"]
pub struct SagaWorker {
    shared: Arc<Shared>,
}

impl<S: SagaStore> SagaWorkerBuilder<S> {
    pub(crate) fn new(engine: Arc<Engine<S>>) -> Self {
        let settings = Settings {
            concurrency: DEFAULT_CONCURRENCY,
            poll: DEFAULT_POLL_INTERVAL,
            drain: DEFAULT_DRAIN_TIMEOUT,
        };
        Self { engine, settings, client: None }
    }

    /// Sets the number of instances run concurrently. Default 10, minimum 1.
    ///
    /// An instance that crashed twice at the same step waits for the others and then runs alone, so
    /// that another crash does not affect them.
    pub fn concurrency(mut self, instances: usize) -> Self {
        self.settings.concurrency = instances.clamp(1, MAX_CONCURRENCY as usize);
        self
    }

    /// Sets the idle polling interval. Instances started, replied to or released in this process
    /// wake the worker earlier. Default 1 second, with 10% jitter.
    pub fn poll(mut self, interval: Duration) -> Self {
        self.settings.poll = interval.max(MIN_POLL_INTERVAL);
        self
    }

    /// Sets how long [`close`](SagaWorker::close) waits for running steps. Default 20 seconds.
    pub fn drain_timeout(mut self, bound: Duration) -> Self {
        self.settings.drain = bound.min(CENTURY);
        self
    }

    /// Attaches the worker to a client. [`Client::close`] drains it, within the client's drain
    /// timeout, so its steps can still publish. [`Client::health`] reports it, as degraded if
    /// an instance has been due for a minute longer than the [`poll`](Self::poll) interval.
    pub fn owned_by(mut self, client: &Client) -> Self {
        self.client = Some(client.clone());
        self
    }

    /// Starts the worker. Must be called inside a tokio runtime.
    pub fn start(self) -> SagaWorker {
        let shared = Arc::new(Shared::new(&self.engine, self.settings));
        if let Some(broker) = self.client.as_ref().and_then(Client::memory_broker) {
            *self.engine.faults.lock() = Some(broker);
        }
        if self.client.is_some_and(|client| !client.register(Phase::Producers, &shared)) {
            shared.lifecycle.closing.cancel();
        }
        Poller::spawn(&shared, self.engine);
        SagaWorker { shared }
    }
}

impl SagaWorker {
    /// The current state.
    #[must_use]
    pub fn state(&self) -> SagaWorkerState {
        self.shared.state.borrow().clone()
    }

    /// Watches the state.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<SagaWorkerState> {
        self.shared.state.subscribe()
    }

    /// A snapshot of the counters.
    #[must_use]
    pub fn counters(&self) -> SagaWorkerCounters {
        self.shared.counters.snapshot()
    }

    /// Stops claiming instances, waits for running steps and releases their instances to other
    /// workers. Steps that exceed the [`drain_timeout`](SagaWorkerBuilder::drain_timeout) are
    /// cancelled and rerun when their leases expire. Calling it again is harmless.
    ///
    /// Within the same timeout, it waits for this saga's [`run`](super::DurableSaga::run) calls that
    /// are running a step, until their instances end or have to wait. It does not cancel those.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`](crate::ErrorKind::Timeout) if the drain timeout expired. The worker
    /// is closed even on error.
    ///
    /// # Cancellation
    /// Shutdown continues if the future is dropped.
    pub async fn close(&self) -> Result<()> {
        self.shared.shutdown(Instant::now() + self.shared.settings.drain).await
    }
}

impl Drop for SagaWorker {
    fn drop(&mut self) {
        self.shared.lifecycle.warn_if_running("worker of saga", &self.shared.saga);
        self.shared.lifecycle.stop();
    }
}

impl fmt::Debug for SagaWorker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SagaWorker")
            .field("settings", &self.shared.settings)
            .field("state", &self.state())
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}

impl<S> fmt::Debug for SagaWorkerBuilder<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SagaWorkerBuilder")
            .field("saga", &self.engine.saga)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
