//! A saga with each kind of step, whose instances wait, are notified, time out and are cancelled.
//! `scripts/check-rollback` also builds this file against the previous release, so it can use only
//! that API.

use std::{future::ready, sync::mpsc, time::Duration};

use acemq::{
    Client, Saga,
    saga::{CancelOutcome, DurableSaga, NotifyOutcome, SagaResolution, SagaStatus, StepContext},
};
use acemq_sql::{HandlerTransaction, SqlDatabase, SqlOutbox, SqlSagaStore};
use anyhow::{Result, ensure};
use sqlx::Pool;
use testkit::eventually;

use crate::{
    DEADLINE,
    service::{DECADES, book_room},
};

const POLL: Duration = Duration::from_millis(50);

pub(crate) type Visit<DB> = DurableSaga<String, u32, SqlSagaStore<DB>>;

struct Desk {
    mq: Client,
    /// The instances whose id ends with this are approved.
    approves: &'static str,
    calls: mpsc::Sender<String>,
}

type Step = StepContext<Desk>;

fn record(action: &str, step: &Step) -> Result<()> {
    Ok(step.state().calls.send(format!("{} {action}", step.id()))?)
}

fn outbox<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<SqlOutbox<DB>> {
    Ok(SqlOutbox::new(pool.clone()).table("visit_outbox")?)
}

/// Returns the saga, and its calls as `"ID ACTION"`.
pub(crate) fn visit<DB: SqlDatabase>(
    pool: &Pool<DB>,
    mq: &Client,
    approves: &'static str,
) -> Result<(Visit<DB>, mpsc::Receiver<String>)> {
    let hold = async |city: String, step: Step, _: &mut HandlerTransaction<DB>| {
        record("hold", &step).map(|()| city)
    };
    let release =
        async |_: String, step: Step, _: &mut HandlerTransaction<DB>| record("release", &step);
    let charge = |city: String, step: Step| ready(record("charge", &step).map(|()| city));
    let refund = |_: String, step: Step| ready(record("refund", &step));
    let approved = async |city: String, step: Step, _: &mut HandlerTransaction<DB>| {
        anyhow::Ok(step.id().ends_with(step.state().approves).then_some(city))
    };
    let send = async |city: String, step: Step| {
        anyhow::Ok([step.state().mq.publisher("", "rooms").record(&city).await?])
    };
    let (sender, calls) = mpsc::channel();
    let saga = Saga::durable("visit", SqlSagaStore::new(pool.clone()).outbox(outbox(pool)?))
        .with_state(Desk { mq: mq.clone(), approves, calls: sender })
        .transactional_step("hold", hold)
        .transactional_compensation(release)
        .external_step("charge", charge, refund)
        .wait_until("approved", DECADES, approved)
        .message_step("room", send, send)
        .timeout(DECADES);
    Ok((saga.build()?, calls))
}

/// Leaves instances whose ids begin with `prefix`. Those of an earlier call must have finished.
pub(crate) async fn leave<DB: SqlDatabase>(
    pool: &Pool<DB>,
    mq: &Client,
    prefix: &str,
) -> Result<()> {
    outbox(pool)?.create_table_if_absent().await?;
    let (saga, _calls) = visit(pool, mq, "unanswered")?;
    let id = |name: &str| format!("{prefix}{name}");
    let start = async |name| saga.start(&id(name), &"Lima".to_owned()).await.map(drop);
    let worker = saga.worker().poll(POLL).start();

    for (name, step) in [("timed-out", "approved"), ("unanswered", "room"), ("undone", "approved")]
    {
        start(name).await?;
        waits_at(&saga, &id(name), step).await;
    }
    cancel(pool, &saga, &id("undone")).await?;
    saga.pass_time(DECADES).await?;
    for name in ["timed-out", "unanswered", "undone"] {
        ends_as(&saga, &id(name), SagaStatus::Compensated).await;
    }
    for name in ["waiting", "notified", "cancelled", "abandoned"] {
        start(name).await?;
        waits_at(&saga, &id(name), "approved").await;
    }
    worker.close().await?;

    ensure!(notify(pool, &saga, &id("notified")).await? == NotifyOutcome::InTime);
    cancel(pool, &saga, &id("cancelled")).await?;
    start("unstarted").await?;
    cancel(pool, &saga, &id("unstarted")).await?;
    ensure!(saga.instances().abandon(&id("abandoned"), "by phone").await? == SagaResolution::Done);
    Ok(())
}

/// Finishes what [`leave`] has left, and checks that no step or compensation runs again.
pub(crate) async fn finish<DB: SqlDatabase>(
    pool: &Pool<DB>,
    mq: &Client,
    prefix: &str,
) -> Result<()> {
    let (saga, calls) = visit(pool, mq, "")?;
    let id = |name: &str| format!("{prefix}{name}");
    let worker = saga.worker().poll(POLL).start();
    for name in ["cancelled", "unstarted"] {
        ends_as(&saga, &id(name), SagaStatus::Compensated).await;
    }
    for name in ["timed-out", "undone", "cancelled"] {
        ensure!(notify(pool, &saga, &id(name)).await? == NotifyOutcome::TooLate, "{name}");
    }
    ensure!(notify(pool, &saga, &id("waiting")).await? == NotifyOutcome::InTime);
    for name in ["notified", "waiting"] {
        waits_at(&saga, &id(name), "room").await;
        book_room(pool, &saga, &id(name), 101).await?;
        ends_as(&saga, &id(name), SagaStatus::Completed).await;
    }
    worker.close().await?;
    let calls = Vec::from_iter(calls.try_iter());
    ensure!(calls == [id("cancelled refund"), id("cancelled release")], "{calls:?}");
    Ok(())
}

async fn cancel<DB: SqlDatabase>(pool: &Pool<DB>, saga: &Visit<DB>, id: &str) -> Result<()> {
    let mut transaction = pool.begin().await?;
    ensure!(saga.cancel(&mut transaction, id, "the guest asked").await? == CancelOutcome::Accepted);
    Ok(transaction.commit().await?)
}

async fn notify<DB: SqlDatabase>(
    pool: &Pool<DB>,
    saga: &Visit<DB>,
    id: &str,
) -> Result<NotifyOutcome> {
    let mut transaction = pool.begin().await?;
    let outcome = saga.notify(&mut transaction, id, "approved").await?;
    transaction.commit().await?;
    Ok(outcome)
}

async fn waits_at<DB: SqlDatabase>(saga: &Visit<DB>, id: &str, step: &str) {
    eventually(&format!("{id} waits at {step}"), DEADLINE, async || {
        let Ok(Some(instance)) = saga.instances().find(id).await else { return false };
        let is_there = instance.current_step().is_some_and(|current| current.name == step);
        is_there && instance.waits_until.is_some() && !instance.is_held
    })
    .await;
}

async fn ends_as<DB: SqlDatabase>(saga: &Visit<DB>, id: &str, status: SagaStatus) {
    eventually(&format!("{id} is {status}"), DEADLINE, async || {
        matches!(saga.instances().find(id).await, Ok(Some(instance)) if instance.status == status)
    })
    .await;
}
