//! The previous release runs beside this release's waits, cancellations, hooks and pivots.

use std::{env, time::Duration};

use acemq::{
    Envelope, ErrorKind, HandlerError, Saga,
    saga::{CancelOutcome, SagaFailure, SagaResolution, SagaStatus, StepContext},
};
use acemq_sql::{PostgresOutbox, PostgresSagaStore, PostgresTx};
use anyhow::{Context as _, Result, ensure};
use futures_util::{FutureExt as _, future::try_join_all};
use sqlx::PgPool;
use testkit::{PostgresDatabase, eventually};
use tokio::process::{Child, Command};

use crate::{
    DEADLINE,
    saga_worker::{Order, POLL, apply, delivery, order},
};

// promise: SG-19
#[tokio::test]
#[ignore = "needs the previous release; run scripts/check-rollback"]
async fn previous_worker_undoes_cancelled_instances_and_leaves_waiting_ones() -> Result<()> {
    let (database, pool, store) = create_tables().await?;
    let never = async |(): (), _: StepContext, _: &mut PostgresTx| anyhow::Ok(None::<()>);
    let approval =
        Saga::durable("approval", store).wait_until("approved", DEADLINE, never).build()?;
    let _ = approval.start("a-1", &()).await?;
    let begun = approval.instances().find("a-1").await?;

    let _previous = start_previous_worker(&database)?;
    let order = order(&pool)?;
    let _ = order.start("first", &()).await?;
    ensure!(ending(&order, "first").await == SagaStatus::Completed);
    cancel_at_each_moment(&order, &pool, "alone").await?;
    let _worker = order.worker().poll(POLL).start();
    cancel_at_each_moment(&order, &pool, "beside").await?;

    let found = approval.instances().find("a-1").await?;
    ensure!(found == begun, "the previous release has changed it: {found:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs the previous release; run scripts/check-rollback"]
async fn previous_release_cancels_saga_with_hook_but_not_with_pivot() -> Result<()> {
    let previous = env::var_os("ACEMQ_PREVIOUS").context("run scripts/check-rollback")?;
    let (database, pool, store) = create_tables().await?;
    let hook = async |failure: SagaFailure<()>, step: StepContext, tx: &mut PostgresTx| {
        let insert = sqlx::query("INSERT INTO failures VALUES ($1)");
        let text = format!("{} {} at {}", step.id(), failure.cause, failure.step);
        insert.bind(text).execute(&mut **tx).await?;
        anyhow::Ok(())
    };
    let with_hook = Saga::durable("order", store.clone()).on_failure(hook);
    let with_hook = with_hook.transactional_step("pack", apply).build()?;
    for id in ["hook-operator", "hook-replica"] {
        let _ = with_hook.start(id, &()).await?;
    }
    let with_pivot = Saga::durable("order", store).with_earlier(with_hook);
    let refuse_once = async |(): (), step: StepContext| match step.attempt() {
        1 => Err(HandlerError::from(acemq::fatal("no such customer"))),
        _ => Ok(()),
    };
    let with_pivot = with_pivot.transactional_step("pack", apply).pivot();
    let order = with_pivot.external_action("reward", refuse_once).build()?;
    // The halt keeps the instance unfinished and unleased, so that only its pivot prevents a cancel.
    ensure!(order.run("pivot", &()).await.is_err_and(|error| error.kind() == ErrorKind::Halted));
    let begun = order.instances().find("pivot").await?;

    let cancelled = Command::new(previous)
        .args(["--ignored", "--exact", "saga_worker::on_demand::cancels_hooks_but_no_pivot"])
        .env("ACEMQ_SAGA_DATABASE", database.url())
        .status();
    ensure!(cancelled.await?.success(), "the previous release failed");
    let found = order.instances().find("pivot").await?;
    ensure!(found == begun, "the previous release has changed it: {found:?}");

    ensure!(order.instances().resume("pivot").await? == SagaResolution::Done);
    let worker = order.worker().poll(POLL).start();
    ensure!(ending(&order, "pivot").await == SagaStatus::Completed);
    for id in ["hook-operator", "hook-replica"] {
        ensure!(ending(&order, id).await == SagaStatus::Compensated);
    }
    worker.close().await?;
    let failures: Vec<String> =
        sqlx::query_scalar("SELECT failure FROM failures ORDER BY 1").fetch_all(&pool).await?;
    let expected = ["hook-operator cancelled at pack", "hook-replica cancelled at pack"];
    ensure!(failures == expected, "{failures:?}");
    Ok(())
}

// promises: SG-22, SG-25
#[tokio::test]
#[ignore = "needs the previous release; run scripts/check-rollback"]
async fn previous_worker_continues_dropped_run_and_undoes_late_refusal() -> Result<()> {
    let (database, pool, _) = create_tables().await?;
    let _previous = start_previous_worker(&database)?;
    let delivery = delivery(&pool)?;
    ensure!(delivery.run("d-1", &()).now_or_never().is_none());
    let find = async || delivery.instances().find("d-1").await?.context("no such instance");
    eventually("it is inserted", DEADLINE, async || find().await.is_ok()).await;
    delivery.pass_time(Duration::from_hours(1)).await?;
    let halted = find().await?;
    ensure!(halted.is_halted && halted.steps[0].attempts.begun == 1, "{halted:?}");

    let reply = Envelope::new("refused").with_correlation_id("delivery/d-1");
    let mut tx = pool.begin().await?;
    delivery.route_reply(&mut tx, &reply, "ship", Err::<(), _>("no van")).await?;
    tx.commit().await?;
    ensure!(ending(&delivery, "d-1").await == SagaStatus::Compensated);
    ensure!(find().await?.steps[0].compensation.begun == 1);
    Ok(())
}

fn start_previous_worker(database: &PostgresDatabase) -> Result<Child> {
    let previous = env::var_os("ACEMQ_PREVIOUS").context("run scripts/check-rollback")?;
    let worker = Command::new(previous)
        .args(["--ignored", "--exact", "saga_worker::on_demand::works_until_it_is_killed"])
        .env("ACEMQ_SAGA_DATABASE", database.url())
        .kill_on_drop(true)
        .spawn()?;
    Ok(worker)
}

async fn create_tables() -> Result<(PostgresDatabase, PgPool, PostgresSagaStore)> {
    let database = PostgresDatabase::create().await;
    let pool = PgPool::connect(database.url()).await?;
    let tables = "CREATE TABLE effects (key TEXT PRIMARY KEY, amount INT); \
                  CREATE TABLE failures (failure TEXT)";
    sqlx::raw_sql(tables).execute(&pool).await?;
    let store = PostgresSagaStore::new(pool.clone());
    store.create_table_if_absent().await?;
    PostgresOutbox::new(pool.clone()).create_table_if_absent().await?;
    Ok((database, pool, store))
}

async fn cancel_at_each_moment(order: &Order, pool: &PgPool, round: &str) -> Result<()> {
    let cancel = async |number: u32| {
        let id = format!("{round}-{number}");
        let _ = order.start(&id, &()).await?;
        tokio::time::sleep(Duration::from_millis(15) * number).await;
        let mut tx = pool.begin().await?;
        let is_accepted = order.cancel(&mut tx, &id, "").await? == CancelOutcome::Accepted;
        tx.commit().await?;
        let status = ending(order, &id).await;
        let sum =
            sqlx::query_scalar("SELECT coalesce(sum(amount), 0) FROM effects WHERE key LIKE $1");
        let effects: i64 = sum.bind(format!("order/{id}/%")).fetch_one(pool).await?;
        let expected =
            if is_accepted { (SagaStatus::Compensated, 0) } else { (SagaStatus::Completed, 3) };
        ensure!((status, effects) == expected, "{id} is {status} with {effects} effects");
        Ok(())
    };
    try_join_all((0..40).map(cancel)).await.map(drop)
}

async fn ending(order: &Order, id: &str) -> SagaStatus {
    let mut status = SagaStatus::Running;
    eventually(id, DEADLINE, async || {
        if let Ok(Some(instance)) = order.instances().find(id).await {
            status = instance.status;
        }
        status.is_over()
    })
    .await;
    status
}
