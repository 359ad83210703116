//! What a standby can tell about the active relay, from the age of the backlog.

use std::time::Duration;

use tokio::time::Instant;

use super::engine::Relay;
use crate::{outbox::sample::OutboxSample, runtime::store_call, telemetry::SAMPLE_LIMIT};

/// How long one attempt of a standby waits for the leader lock, and for its sample.
pub(super) const STANDBY_WAIT: Duration = Duration::from_secs(10);

/// Samples the outbox, and reports a record that has waited for longer than a lease. A frozen leader
/// keeps the lock file of SQLite, and cannot report that itself.
pub(super) async fn watch_backlog(relay: &Relay) -> Option<OutboxSample> {
    let sample = || relay.store.sample(SAMPLE_LIMIT);
    let sample = store_call::bounded_by(STANDBY_WAIT, "sample the outbox", sample);
    let sample = relay.lifecycle.unless_closing(sample).await?.ok()?;
    relay.status.set_overdue(sample.oldest.filter(|age| *age > relay.settings.lease));
    Some(sample)
}

/// Whether the successor of a leader that has failed at `failed_at` may still fail too. Relays that
/// take turns at failing would otherwise all look healthy.
pub(super) fn successor_may_fail(
    relay: &Relay,
    failed_at: Instant,
    sample: Option<OutboxSample>,
) -> bool {
    let since_failure = failed_at.elapsed();
    // The successor reports its own failure after a claim, a send and the wait for a confirm.
    let publish = relay.client.options().confirm_timeout.saturating_mul(2);
    since_failure <= relay.settings.lease.saturating_add(publish)
        && sample.is_none_or(|sample| {
            sample.backlog > 0 && sample.oldest.is_none_or(|age| age >= since_failure)
        })
}
