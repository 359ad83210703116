//! Closing in order: relays, then consumers, then requesters, then the connections.

use std::sync::{Arc, MutexGuard, PoisonError, Weak};

use tokio::time::{Instant, timeout_at};

use super::{Client, Part};
use crate::{
    counted::counted,
    error::{BoxError, Result},
    transport::BoxFuture,
};

/// A question of the application's own about its health.
pub(crate) type HealthCheck =
    Arc<dyn Fn() -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>;

/// What a client has started and not yet seen the end of.
#[derive(Default)]
pub(crate) struct Owned {
    relays: Vec<Weak<dyn Part>>,
    consumers: Vec<Weak<dyn Part>>,
    requesters: Vec<Weak<dyn Part>>,
    /// By their names, in the order in which they were added.
    checks: Vec<(Arc<str>, HealthCheck)>,
    closed: bool,
}

fn add(list: &mut Vec<Weak<dyn Part>>, entry: Weak<dyn Part>) {
    list.retain(|known| known.strong_count() > 0);
    list.push(entry);
}

impl Client {
    /// Shuts down gracefully. Calling it again is harmless. These steps share the drain timeout:
    ///
    /// 1. Relays finish their current batch.
    /// 2. Consumers stop, requeue prefetched messages and wait for running handlers.
    /// 3. Requesters fail their pending requests.
    /// 4. Outstanding publishes wait for their confirms, and the connections close.
    ///
    /// A publish that is still unconfirmed fails in its own `send`, and `close` only logs a
    /// warning. `Ok` therefore does not prove that messages sent without confirms arrived.
    ///
    /// # Errors
    /// The first error from closing a component: [`ErrorKind::Timeout`](crate::ErrorKind::Timeout)
    /// if work was still running at the drain timeout, or the store's error if a stream checkpoint
    /// could not be saved. Unfinished messages are redelivered. The client is closed even on error.
    ///
    /// # Cancellation
    /// Dropping the future leaves the remaining components open. Call it again to finish.
    pub async fn close(&self) -> Result<()> {
        self.close_by(Instant::now() + self.options().drain_timeout).await
    }

    pub(super) async fn close_by(&self, deadline: Instant) -> Result<()> {
        let parts = {
            let mut owned = self.owned();
            owned.closed = true;
            // A handler that is running out may be waiting for a reply.
            [live(&owned.relays), live(&owned.consumers), live(&owned.requesters)]
        };
        let mut first_error = None;
        for part in parts {
            let stops = part.iter().map(|one| one.stop(deadline));
            for stopped in futures_util::future::join_all(stops).await {
                if let Err(error) = stopped {
                    first_error.get_or_insert(error);
                }
            }
        }
        self.answer_publishes(deadline).await;
        self.0.permits.close();
        tokio::join!(self.0.publishing.close(), self.0.consuming.close());
        self.0.announcer.end();
        // They may hold this client, which would hold itself then.
        let checks = std::mem::take(&mut self.owned().checks);
        drop(checks);
        first_error.map_or(Ok(()), Err)
    }

    /// Waits for the answers to what is at the broker. New publishes queue behind this and then
    /// find the client closed.
    async fn answer_publishes(&self, deadline: Instant) {
        let connected = self.0.publishing.current().is_some();
        let all = u32::try_from(self.options().max_outstanding_publishes).unwrap_or(u32::MAX);
        if connected && timeout_at(deadline, self.0.permits.acquire_many(all)).await.is_err() {
            // Not an error of `close`: each sender gets its own, unless it opted out of confirms.
            tracing::warn!("closing with unconfirmed publishes: the drain timeout expired");
        }
    }

    /// Whether [`close`](Self::close) has been called.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.owned().closed
    }

    /// Whatever the client has started and nobody has dropped.
    pub(crate) fn parts(&self) -> Vec<Arc<dyn Part>> {
        let owned = self.owned();
        [&owned.relays, &owned.consumers, &owned.requesters]
            .into_iter()
            .flat_map(|list| live(list))
            .collect()
    }

    /// What a close that is not waited for leaves behind, in words.
    pub(crate) fn in_hand(&self) -> Vec<String> {
        let mut left: Vec<String> = self.parts().iter().filter_map(|part| part.in_hand()).collect();
        let most = self.options().max_outstanding_publishes;
        let outstanding = most.saturating_sub(self.0.permits.available_permits());
        if outstanding > 0 && !self.0.permits.is_closed() {
            left.push(format!("{} for publishes", counted(outstanding, "outstanding answer")));
        }
        left
    }

    pub(crate) fn checks(&self) -> Vec<(Arc<str>, HealthCheck)> {
        self.owned().checks.clone()
    }

    /// Adds a check; one of the same name goes, and nothing is kept once the client is closed.
    pub(crate) fn add_check(&self, name: &str, check: HealthCheck) {
        let mut owned = self.owned();
        owned.checks.retain(|(known, _)| **known != *name);
        if !owned.closed {
            owned.checks.push((name.into(), check));
        }
    }

    fn owned(&self) -> MutexGuard<'_, Owned> {
        self.0.owned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has a relay stopped by [`close`](Self::close); `false` if that has begun already.
    pub(crate) fn owns_relay(&self, relay: Weak<dyn Part>) -> bool {
        let mut owned = self.owned();
        add(&mut owned.relays, relay);
        !owned.closed
    }

    /// Has a consumer stopped by [`close`](Self::close); `false` if that has begun already.
    pub(crate) fn owns_consumer(&self, consumer: Weak<dyn Part>) -> bool {
        let mut owned = self.owned();
        add(&mut owned.consumers, consumer);
        !owned.closed
    }

    /// Has a requester stopped by [`close`](Self::close); `false` if that has begun already.
    pub(crate) fn owns_requester(&self, requester: Weak<dyn Part>) -> bool {
        let mut owned = self.owned();
        add(&mut owned.requesters, requester);
        !owned.closed
    }
}

fn live(list: &[Weak<dyn Part>]) -> Vec<Arc<dyn Part>> {
    list.iter().filter_map(Weak::upgrade).collect()
}
