//! Checks for unfinished sagas.

use std::{collections::BTreeSet, time::Duration};

use acemq::{SagaFilter, SagaInstances, SagaQuery, SagaStatus, SagaStore as _, StoredSaga};
use acemq_sql::{SqlDatabase, SqlSagaStore};
use sqlx::Pool;

use super::{
    finding::{Finding, Status},
    stranded::unreadable,
};
use crate::{
    database::{TableArguments, at_table},
    output::{counted, elapsed},
};

/// An instance that should be at work and has not changed for this long has stalled.
const STALLED: Duration = Duration::from_secs(60 * 60);
/// Workers poll every second, so an instance that is due for this long has none, or too few.
const OVERDUE: Duration = Duration::from_secs(10);
/// How many instances are counted: each is read for it.
const COUNTED: usize = 1_000;

const UNFINISHED: [SagaStatus; 3] =
    [SagaStatus::Running, SagaStatus::Waiting, SagaStatus::Compensating];

pub(super) async fn check(
    pool: &Pool<impl SqlDatabase>,
    table: &str,
    place: &TableArguments,
    flags: &[&str],
) -> acemq::Result<Vec<Finding>> {
    let store = at_table!(SqlSagaStore::new(pool.clone()), place);
    let mut findings = Vec::new();
    for (status, age) in [
        (SagaStatus::Unresolved, Duration::ZERO),
        (SagaStatus::Running, STALLED),
        (SagaStatus::Compensating, STALLED),
    ] {
        let filter = SagaFilter::new().status(status).unchanged_for(age).limit(COUNTED);
        for saga in store.sagas_with(status).await? {
            let count = SagaInstances::of(&saga, &store).list(&filter).await?.len();
            if count > 0 {
                findings.push(of_saga(&saga, status, count, flags));
            }
        }
    }
    let mut unfinished = BTreeSet::new();
    for status in UNFINISHED {
        unfinished.extend(store.sagas_with(status).await?);
    }
    for saga in unfinished {
        findings.extend(unreadable(&store, &saga, COUNTED, flags).await?);
        findings.extend(stranded(&store, &saga, flags).await?);
    }
    if findings.is_empty() {
        let text = format!("{} has no unresolved or stalled instances", table);
        findings.push(Status::Ok.of("sagas", text).about(table));
    }
    Ok(findings)
}

/// Finds the instances that no worker may be able to resume. The table does not say which steps the
/// workers have, so the evidence is a newer instance with other steps, or a missed due time.
async fn stranded(
    store: &SqlSagaStore<impl SqlDatabase>,
    saga: &str,
    flags: &[&str],
) -> acemq::Result<Option<Finding>> {
    let is_overdue = |it: &StoredSaga| {
        it.due_at.and_then(|due| it.read_at.duration_since(due).ok()) >= Some(OVERDUE)
    };
    let Some(steps) = store.latest_steps(saga).await? else { return Ok(None) };
    let mut found = store.with_other_steps(saga, &steps, COUNTED).await?;
    let (status, what) = if found.is_empty() {
        for status in UNFINISHED {
            let mut query = SagaQuery::new(saga, status);
            (query.unchanged_for, query.limit) = (OVERDUE, COUNTED);
            found.extend(store.list(&query).await?.into_iter().filter(is_overdue));
        }
        (Status::Warning, "that no worker has claimed when due")
    } else {
        let status = if found.iter().any(is_overdue) { Status::Problem } else { Status::Warning };
        (status, "with different steps than its latest instance")
    };
    let Some(first) = found.first() else { return Ok(None) };
    let count = found.len() as u64;
    let at_least = if found.len() >= COUNTED { "at least " } else { "" };
    let text = format!("{saga} has {at_least}{} {what}", counted(count, "unfinished instance"));
    let finding = status.of("sagas", text).about(saga).count(count).advise(
        "check that a worker has their steps; `acemq saga cancel` has it undo them, and \
         `acemq saga resolve --abandon` ends them without that",
    );
    Ok(Some(finding.command("acemq saga show", &[flags, &["--", &first.key]].concat())))
}

fn of_saga(saga: &str, status: SagaStatus, count: usize, flags: &[&str]) -> Finding {
    let word = status.as_str().to_lowercase();
    let at_least = if count == COUNTED { "at least " } else { "" };
    let text =
        format!("{saga} has {at_least}{}", counted(count as u64, &format!("{word} instance")));
    let finding = if status == SagaStatus::Unresolved {
        Status::Problem
            .of("sagas", text)
            .advise("check the failed compensations, then run `acemq saga resolve` for each")
            .command("acemq saga list --unresolved", flags)
    } else {
        let age = elapsed(STALLED);
        Status::Warning
            .of("sagas", format!("{text} unchanged for over {age}"))
            .advise("check that a worker for this saga is running")
            .command(&format!("acemq saga list --status {word} --unchanged-for {age}"), flags)
    };
    finding.about(saga).count(count as u64)
}
