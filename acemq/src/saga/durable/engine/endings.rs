//! Counts the instances that end, by outcome and cause.

use crate::saga::durable::{
    journal::{Journal, cause::FailureCause},
    store::{SagaWrite, StoredSaga, status::SagaStatus},
};
use crate::telemetry::{is_recording, saga_endings};

/// Creates a saga's series at zero. Prometheus sees no increase in the first sample of a series.
pub(crate) fn register(saga: &str) {
    add(saga, SagaStatus::Completed, None, 0);
    for cause in FailureCause::ALL {
        add(saga, SagaStatus::Compensated, Some(cause), 0);
        add(saga, SagaStatus::Unresolved, Some(cause), 0);
    }
}

pub(crate) fn count(saga: &str, status: SagaStatus, journal: &Journal) {
    add(saga, status, journal.cause(), 1);
}

/// Counts a change that ends an instance without a runner, such as the reply to its last step.
pub(crate) fn count_change(before: &StoredSaga, write: &SagaWrite) {
    let is_ending = write.status.is_over() && !before.status.is_over();
    if is_ending
        && is_recording()
        && let Ok(journal) = Journal::parse(&write.state)
    {
        count(&before.saga, write.status, &journal);
    }
}

fn add(saga: &str, status: SagaStatus, cause: Option<FailureCause>, amount: u64) {
    if is_recording() {
        let cause = cause.map_or("none", FailureCause::as_str);
        saga_endings::add(saga, &status.to_string(), cause, amount);
    }
}
