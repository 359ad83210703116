//! The task that keeps a schedule's next occurrence in the outbox.
//!
//! Replicas with different schedules cancel each other's occurrences. Each restores its own within
//! [`REFRESH_INTERVAL`], and none cancels one that is due within [`FINAL`]. Every occurrence of a
//! running replica is therefore stored when it is due.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, sleep_until};

use super::{id, schedule::Recurrence};
use crate::{
    error::{ErrorKind, Result},
    outbox::{OutboxRecord, recurring::RecurringStore},
    runtime::{Backoff, Component, ComponentKind, Condition, Lifecycle, Report, store_call},
    util::{BoxFuture, erased_trait, sync::Mutex},
};

const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Covers a slow cancellation, the interval until the next refresh, and a slow refresh.
const FINAL: Duration = REFRESH_INTERVAL.saturating_add(store_call::TIMEOUT.saturating_mul(2));
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Creates the record of an occurrence from its id and time.
pub(super) type MakeOccurrence =
    Box<dyn Fn(String, SystemTime) -> BoxFuture<'static, Result<OutboxRecord>> + Send + Sync>;

erased_trait! {
    trait ErasedRecurringStore for RecurringStore {
        async fn current_time(&self) -> Result<SystemTime>;
        async fn ids_between(&self, first: &'a str, last: &'a str) -> Result<Vec<String>>;
        async fn occurrence(&self, id: &'a str) -> Result<Option<OutboxRecord>>;
        async fn replace(&self, ids: &'a [String], record: Option<&'a OutboxRecord>) -> Result<()>;
    }
}

pub(super) struct Task {
    pub(super) name: String,
    pub(super) lifecycle: Lifecycle,
    store: Box<dyn ErasedRecurringStore>,
    /// `None` for a retired schedule.
    plan: Option<(Recurrence, MakeOccurrence)>,
    /// The result of the last refresh.
    condition: Mutex<Option<Condition>>,
}

/// The stored occurrence.
struct NextOccurrence {
    id: String,
    due: Instant,
}

impl Task {
    pub(super) fn new(
        name: String,
        store: impl RecurringStore,
        plan: Option<(Recurrence, MakeOccurrence)>,
    ) -> Self {
        let (lifecycle, condition) = Default::default();
        Self { name, lifecycle, store: Box::new(store), plan, condition }
    }

    /// Refreshes once and spawns the task, unless the refresh fails permanently.
    pub(super) async fn start(self: &Arc<Self>) -> Result<()> {
        let refreshed = match self.refresh().await {
            // A conflict is a race with a replica that has another destination.
            Err(error) if !error.is_transient() && error.kind() != ErrorKind::Conflict => {
                return Err(error);
            }
            refreshed => refreshed,
        };
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let mut wake_at = self.record_outcome(refreshed, &mut backoff);
        let task = Arc::clone(self);
        let run = async move {
            let refreshing = async {
                loop {
                    sleep_until(wake_at).await;
                    wake_at = task.record_outcome(task.refresh().await, &mut backoff);
                }
            };
            task.lifecycle.unless_closing::<()>(refreshing).await;
        };
        self.lifecycle.spawn(run, || ());
        Ok(())
    }

    async fn refresh(&self) -> Result<Option<NextOccurrence>> {
        let action = format!("store the next occurrence of {:?}", self.name);
        store_call::bounded_as(&action, || self.store_next()).await
    }

    /// Replaces the stored occurrences with this replica's next one. That includes one with the
    /// same id, because an older release may have written its payload.
    async fn store_next(&self) -> Result<Option<NextOccurrence>> {
        let name = &self.name;
        let now = self.store.current_time().await?;
        let read_at = Instant::now();
        let stored = self.store.ids_between(&id::of(name, now), &id::last(name)).await?;
        let (mut replaced, kept): (Vec<_>, Vec<_>) = stored
            .into_iter()
            .partition(|id| id::due(name, id).is_some_and(|due| due > now + FINAL));
        // Replicas lock the rows in the same order.
        replaced.sort_unstable();

        let mut next = None;
        let mut record = None;
        if let Some((schedule, make)) = &self.plan
            && let Some(due) = schedule.after(now)
        {
            let id = id::of(name, due);
            let own = make(id.clone(), due).await?;
            // At start, the stored occurrence may be the previous release's.
            if self.lifecycle.is_running() {
                self.warn_if_name_is_shared(&own).await?;
            }
            record = (!kept.contains(&id)).then_some(own);
            next = Some(NextOccurrence {
                id,
                due: read_at + due.duration_since(now).unwrap_or_default(),
            });
        }
        if record.is_some() || !replaced.is_empty() {
            self.store.replace(&replaced, record.as_ref()).await?;
        }
        Ok(next)
    }

    /// Another service with this name cannot be refused, because it looks like a rolling deploy.
    async fn warn_if_name_is_shared(&self, own: &OutboxRecord) -> Result<()> {
        let Some(other) = self.store.occurrence(own.id()).await? else { return Ok(()) };
        if own.check_repeat(other.exchange(), other.routing_key(), &other.headers_json()).is_err() {
            tracing::warn!(
                name = self.name,
                exchange = other.exchange(),
                routing_key = other.routing_key(),
                "another process stores a different recurring message under this name, and only \
                 one of the two is published; unless a deploy is changing the message, give each \
                 schedule its own name"
            );
        }
        Ok(())
    }

    /// Updates the health, and returns the time of the next refresh.
    fn record_outcome(
        &self,
        refreshed: Result<Option<NextOccurrence>>,
        backoff: &mut Backoff,
    ) -> Instant {
        let name = &self.name;
        match refreshed {
            Ok(next) => {
                *backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
                let detail =
                    next.as_ref().map(|next| format!("the next occurrence is {}", next.id));
                *self.condition.lock() = Some(Condition::Up(detail));
                // Jitter keeps the replicas from contending for the row.
                let jittered = REFRESH_INTERVAL.mul_f64(0.5 + fastrand::f64() / 2.0);
                let refresh_at = Instant::now() + jittered;
                next.map_or(refresh_at, |next| next.due.min(refresh_at))
            }
            Err(error) => {
                let previous =
                    self.condition.lock().replace(Condition::Degraded(error.to_string()));
                if matches!(previous, Some(Condition::Degraded(_))) {
                    tracing::debug!(name, %error, "storing the next occurrence failed again");
                } else {
                    tracing::warn!(name, %error, "storing the next occurrence failed; retrying");
                }
                Instant::now() + backoff.next_delay()
            }
        }
    }
}

impl Component for Task {
    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.lifecycle.shutdown(deadline).await;
            Ok(())
        })
    }

    fn runs_schedule(&self, name: &str) -> bool {
        self.name == name && !self.lifecycle.is_closing()
    }

    fn report(&self) -> Option<Report> {
        let condition = match self.condition.lock().clone()? {
            _ if self.lifecycle.is_closing() => return None,
            _ if self.lifecycle.is_finished() => Condition::Exited,
            condition => condition,
        };
        Some(Report::new(ComponentKind::Recurring, &self.name, condition))
    }
}
