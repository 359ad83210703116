//! Checks for saga instances whose stored values a worker could not read.

use acemq::{SagaFilter, SagaInstances, SagaStatus, SagaStore};

use super::finding::{Finding, Status};
use crate::{
    commands::saga::view::{STRANDED_ADVICE, name},
    output::counted,
};

/// Looks at up to `limit` instances. A waiting instance reads nothing, so it is never stranded.
pub(super) async fn unreadable(
    store: &impl SagaStore,
    saga: &str,
    limit: usize,
    flags: &[&str],
) -> acemq::Result<Option<Finding>> {
    let active = SagaFilter::new().status(SagaStatus::Running).status(SagaStatus::Compensating);
    let active = SagaInstances::of(saga, store).list(&active.limit(limit)).await?;
    let mut stranded =
        active.iter().filter_map(|it| Some((it, it.stranded.as_ref().or(it.fault.as_ref())?)));
    let Some((first, reason)) = stranded.next() else { return Ok(None) };
    let count = 1 + stranded.count() as u64;
    let at_least = if active.len() == limit { "at least " } else { "" };
    let text = format!("{saga} has {at_least}{}: {reason}", counted(count, "stranded instance"));
    let finding = Status::Problem.of("sagas", text).about(saga).count(count);
    let key = name(first);
    let arguments = [flags, &["--", &key]].concat();
    Ok(Some(finding.advise(STRANDED_ADVICE).command("acemq saga show", &arguments)))
}
