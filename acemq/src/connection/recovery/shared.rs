//! Restoring the *shared* objects, which belong to no connection or consumer but which a broker
//! restart deletes.
//!
//! A failure stops neither the connection nor a consumer, whose queue may hold a backlog. The object
//! is retried, and health is degraded meanwhile.

use std::{convert::Infallible, future::pending, time::Duration};

use tokio::time::Instant;

use super::{Object, Objects, RecordedTopology, is_source};
use crate::{
    error::{ErrorKind, Result},
    runtime::Backoff,
    transport::{BindTarget, BindingSpec, Link, QueueSpec},
    util::{counted, sync::Mutex},
};

const MIN_BACKOFF: Duration = Duration::from_millis(100);
/// Short, because messages are unroutable from an exchange's return until its bindings follow.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// How long consumers wait for foreign bindings. Those have usually survived, and there may be thousands.
const FOREIGN_WAIT: Duration = Duration::from_secs(1);

/// The shared objects that the current connection has yet to restore.
#[derive(Debug, Default)]
pub(super) struct Missing {
    objects: Mutex<Vec<Object>>,
    /// The first error of the last pass, or what it has left untried.
    reason: Mutex<Option<String>>,
    /// Held during each declaration, so that a removal cannot overtake one.
    declaring: tokio::sync::Mutex<()>,
}

impl Objects {
    /// An auto-delete exchange is included only with a binding, or it would never be deleted.
    fn shared(&self) -> Self {
        let is_shared = |queue: &QueueSpec| !queue.exclusive && !queue.auto_delete;
        let mut bindings = self.bindings_with_upstream(|target| match target {
            BindTarget::Queue(name) => self.queue(name).is_none_or(is_shared),
            BindTarget::Exchange(name) => {
                self.exchange(name).is_none_or(|exchange| !exchange.auto_delete)
            }
        });
        bindings.sort_by_cached_key(|binding| self.is_foreign(binding));
        let mut exchanges = self.exchanges.clone();
        exchanges.retain(|exchange| !exchange.auto_delete || is_source(exchange, &bindings));
        let queues = self.queues.iter().filter(|queue| is_shared(queue)).cloned().collect();
        Self { exchanges, queues, bindings }
    }

    /// Whether the binding is recorded only because another client's exchange may be transient.
    fn is_foreign(&self, binding: &BindingSpec) -> bool {
        let is_target_recorded = match &binding.target {
            BindTarget::Queue(name) => self.queue(name).is_some(),
            BindTarget::Exchange(name) => self.exchange(name).is_some(),
        };
        !is_target_recorded && self.exchange(&binding.exchange).is_none()
    }
}

impl RecordedTopology {
    /// Tries to redeclare the shared objects on a new connection.
    pub(crate) async fn restore_shared(&self, link: &dyn Link) {
        let shared = self.objects.lock().shared();
        *self.missing.objects.lock() = shared.in_order();
        let deadline = Instant::now() + FOREIGN_WAIT;
        let is_urgent = |object: &Object| match object {
            Object::Binding(binding) => {
                Instant::now() < deadline || !self.objects.lock().is_foreign(binding)
            }
            _ => true,
        };
        self.restore_missing(link, is_urgent).await;
        if let Some(reason) = self.missing_reason() {
            tracing::warn!(reason, "still restoring the topology after reconnecting");
        }
    }

    /// Retries the objects that [`restore_shared`](Self::restore_shared) has left missing.
    pub(crate) async fn keep_restoring(&self, link: &dyn Link) -> Infallible {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        while self.missing_reason().is_some() {
            backoff.pause().await;
            self.restore_missing(link, |_| true).await;
            if self.missing_reason().is_none() {
                tracing::info!("restored the topology");
            }
        }
        pending().await
    }

    /// Why a shared object is still missing.
    pub(crate) fn missing_reason(&self) -> Option<String> {
        self.missing.reason.lock().clone()
    }

    /// Waits for a retry that is in flight. Call it between forgetting an object and deleting it.
    pub(crate) async fn finish_declaring(&self) {
        drop(self.missing.declaring.lock().await);
    }

    /// Tries the missing objects in order, up to the first that is not urgent.
    async fn restore_missing(&self, link: &dyn Link, is_urgent: impl Fn(&Object) -> bool) {
        let mut untried = self.missing.objects.lock().clone().into_iter().peekable();
        let mut failed = Vec::new();
        let mut reason = None;
        while let Some(object) = untried.next_if(&is_urgent) {
            let Err(error) = self.restore_object(link, &object).await else { continue };
            failed.push(object);
            reason.get_or_insert_with(|| error.to_string());
            // Consumers wait for the first pass, and each further object could take as long.
            if error.kind() == ErrorKind::Timeout {
                break;
            }
        }
        if let left @ 1.. = untried.len() {
            reason.get_or_insert_with(|| format!("repeating {}", counted(left, "binding")));
        }
        *self.missing.objects.lock() = untried.chain(failed).collect();
        *self.missing.reason.lock() = reason;
    }

    async fn restore_object(&self, link: &dyn Link, object: &Object) -> Result<()> {
        let _declaring = self.missing.declaring.lock().await;
        if !self.objects.lock().contains(object) {
            return Ok(());
        }
        let declared = self.redeclare(link, object).await;
        if let (Err(error), Object::Binding(binding)) = (&declared, object)
            && error.kind() == ErrorKind::NotFound
            && self.has_lost_its_queue(link, binding).await
        {
            tracing::info!(%error, "not restoring a binding whose queue is gone");
            self.remove_binding(binding);
            return Ok(());
        }
        declared
    }

    /// Whether the queue has expired or was deleted, and this client will not redeclare it.
    async fn has_lost_its_queue(&self, link: &dyn Link, binding: &BindingSpec) -> bool {
        let BindTarget::Queue(name) = &binding.target else { return false };
        let is_recorded = self.objects.lock().queue(name).is_some();
        !is_recorded && matches!(link.inspect_queue(name).await, Ok(None))
    }
}
