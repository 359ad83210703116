//! A saga with a failure hook, a pivot and earlier steps, whose instances halt and keep retrying.
//! `scripts/check-rollback` also builds this file against the previous release, so it can use only
//! that API.

use std::{future::ready, sync::mpsc, time::Duration};

use acemq::{
    ErrorKind, HandlerError, RetryPolicy, Saga,
    saga::{
        CancelOutcome, DurableSaga, FailureCause, SagaBegun, SagaFailure, SagaFilter,
        SagaResolution, StepContext,
    },
};
use acemq_sql::{HandlerTransaction, SqlDatabase, SqlSagaStore};
use anyhow::{Context as _, Result, ensure};
use sqlx::Pool;
use testkit::eventually;

use crate::DEADLINE;

const POLL: Duration = Duration::from_millis(50);
const BACKOFF: Duration = Duration::from_secs(3_600);
const GRAMS: u32 = 500;

type Parcel<DB> = DurableSaga<u32, u32, SqlSagaStore<DB>>;

/// Returns the saga before and after it gained its pivot. `effect` stands for the external systems:
/// it gets `"ID ACTION #ATTEMPT"`, without the id's `prefix`.
fn definitions<DB: SqlDatabase>(
    pool: &Pool<DB>,
    prefix: &str,
    effect: impl Fn(&str) -> Result<(), HandlerError> + Clone + Send + Sync + 'static,
) -> Result<(Parcel<DB>, Parcel<DB>)> {
    let prefix_length = prefix.len();
    let call = move |action: &str, step: &StepContext| {
        effect(&format!("{} {action} #{}", &step.id()[prefix_length..], step.attempt()))
    };
    let action = |name: &'static str| {
        let call = call.clone();
        move |grams: u32, step: StepContext| ready(call(name, &step).map(|()| grams))
    };
    let refund = {
        let call = call.clone();
        move |_: u32, step: StepContext| ready(call("refund", &step))
    };
    let hook = {
        let call = call.clone();
        move |failure: SagaFailure<u32>, step: StepContext, _: &mut HandlerTransaction<DB>| {
            let SagaFailure { input, cause, step: failed_step, .. } = failure;
            ready(call(&format!("hook({input}, {cause} at {failed_step})"), &step))
        }
    };
    let retry = || RetryPolicy::fixed(10, BACKOFF);
    let with_hook =
        || Saga::durable("parcel", SqlSagaStore::new(pool.clone())).on_failure(hook.clone());

    let earlier = with_hook().external_step("bill", action("bill"), refund.clone()).build()?;
    let newest = with_hook()
        .with_earlier(earlier.clone())
        .external_step("charge", action("charge"), refund)
        .compensation_retry(retry())
        .external_action("ship", action("ship"))
        .pivot()
        .retry(retry())
        .external_action("reward", action("reward"))
        .retry(retry())
        .build()?;
    Ok((earlier, newest))
}

/// Leaves instances whose ids begin with `prefix`. Those of an earlier call must have finished.
pub(crate) async fn leave<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    let (earlier, saga) = definitions(pool, prefix, |call| match call {
        "doubtful ship #2" | "halted reward #1" | "refused ship #1" => {
            Err(HandlerError::from(acemq::fatal("no such customer")))
        }
        "doubtful ship #1" | "refused refund #1" | "refused refund #2" | "retrying reward #1" => {
            Err(HandlerError::from("504"))
        }
        "retrying reward #2" => Err(acemq::retry_after(BACKOFF, "429").into()),
        _ => Ok(()),
    })?;
    let id = |name: &str| format!("{prefix}{name}");
    let worker = saga.worker().poll(POLL).start();
    for (name, failures) in [("doubtful", 1), ("halted", 1), ("refused", 2), ("retrying", 1)] {
        ensure!(saga.start(&id(name), &GRAMS).await? == SagaBegun::New);
        wait_for_failures(&saga, &id(name), failures).await;
    }
    // An instance counts as retrying only once an action has failed twice, some time apart.
    saga.pass_time(BACKOFF * 3 / 2).await?;
    for (name, failures) in [("doubtful", 2), ("refused", 3), ("retrying", 2)] {
        wait_for_failures(&saga, &id(name), failures).await;
    }
    worker.close().await?;

    for name in ["cancelled", "earlier"] {
        ensure!(earlier.start(&id(name), &GRAMS).await? == SagaBegun::New);
    }
    ensure!(saga.instances().cancel(&id("cancelled"), "by phone").await? == SagaResolution::Done);
    Ok(())
}

/// Finishes what [`leave`] has left, and checks that no finished step or hook runs again.
pub(crate) async fn finish<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    let (sender, calls) = mpsc::channel();
    let (_, saga) = definitions(pool, prefix, move |call| Ok(sender.send(call.to_owned())?))?;
    let id = |name: &str| format!("{prefix}{name}");
    let instances = saga.instances();
    for (filter, names) in [
        (SagaFilter::new().halted(), ["doubtful", "halted"]),
        (SagaFilter::new().retrying(), ["refused", "retrying"]),
    ] {
        let mut ids: Vec<_> = instances.list(&filter).await?.into_iter().map(|it| it.id).collect();
        ids.sort();
        ensure!(ids == names.map(id), "{filter:?} lists {ids:?}");
    }
    let halted = instances.find(&id("halted")).await?.context("no instance")?;
    ensure!(halted.is_halted && halted.cause == Some(FailureCause::Refused), "{halted:?}");

    let mut transaction = pool.begin().await?;
    let past_pivot = saga.cancel(&mut transaction, &id("retrying"), "by phone").await?;
    ensure!(past_pivot == CancelOutcome::AlreadyCompleted);
    let at_pivot = saga.cancel(&mut transaction, &id("doubtful"), "by phone").await;
    ensure!(at_pivot.is_err_and(|error| error.kind() == ErrorKind::InDoubt));
    transaction.commit().await?;

    ensure!(instances.resume(&id("halted")).await? == SagaResolution::Done);
    ensure!(instances.rule_out_pivot(&id("doubtful"), "not sent").await? == SagaResolution::Done);
    let worker = saga.worker().poll(POLL).start();
    saga.pass_time(2 * BACKOFF).await?;
    eventually("every parcel has finished", DEADLINE, async || {
        instances.list(&SagaFilter::new().going_on()).await.is_ok_and(|left| left.is_empty())
    })
    .await;
    worker.close().await?;

    let mut calls = Vec::from_iter(calls.try_iter());
    calls.sort();
    let unfinished = [
        "cancelled hook(500, cancelled at bill) #1",
        "doubtful hook(500, cancelled at ship) #1",
        "doubtful refund #1",
        "earlier bill #1",
        "halted reward #2",
        "refused refund #3",
        "retrying reward #3",
    ];
    ensure!(calls == unfinished, "{calls:?}");
    Ok(())
}

/// Counts the failed attempts of all steps and compensations.
async fn wait_for_failures<DB: SqlDatabase>(saga: &Parcel<DB>, id: &str, expected: u32) {
    eventually(&format!("{id} has failed {expected} times"), DEADLINE, async || {
        let Ok(Some(instance)) = saga.instances().find(id).await else { return false };
        let failures = instance.steps.iter().map(|it| it.attempts.failed + it.compensation.failed);
        failures.sum::<u32>() == expected && !instance.is_held
    })
    .await;
}
