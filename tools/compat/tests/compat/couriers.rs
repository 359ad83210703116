//! A saga whose pivot is a message step. `scripts/check-rollback` also builds this file against the
//! previous release, so it can use only that API.

use std::time::Duration;

use acemq::{
    Envelope, ErrorKind, Saga,
    saga::{DurableSaga, SagaBegun, SagaResolution, SagaStatus, StepContext},
};
use acemq_sql::{SqlDatabase, SqlOutbox, SqlSagaStore};
use anyhow::{Context as _, Result, ensure};
use sqlx::Pool;

use crate::service::DECADES;

const HOUR: Duration = Duration::from_hours(1);

type Courier<DB> = DurableSaga<(), (), SqlSagaStore<DB>>;

/// The pivot's function fails once before it sends, which must not look like a resend.
fn definition<DB: SqlDatabase>(pool: &Pool<DB>, timeout: Duration) -> Result<Courier<DB>> {
    let bank = async |(): (), _: StepContext| anyhow::Ok(());
    let ship = async |(): (), step: StepContext| {
        ensure!(step.attempt() > 1, "the address service is unavailable");
        Ok([])
    };
    let store = SqlSagaStore::new(pool.clone()).outbox(SqlOutbox::new(pool.clone()));
    let steps = Saga::durable("courier", store)
        .external_step("charge", bank, bank)
        .message_action("ship", ship)
        .timeout(timeout)
        .pivot();
    Ok(steps.build()?)
}

/// Leaves instances whose ids begin with `prefix`. One waits for its reply, and two have halted.
pub(crate) async fn leave<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    for (name, timeout) in [("unanswered", HOUR), ("resent", HOUR), ("waiting", DECADES)] {
        let id = format!("{prefix}{name}");
        let saga = definition(pool, timeout)?;
        let worker = saga.worker().start();
        ensure!(saga.start(&id, &()).await? == SagaBegun::New);
        saga.pass_time(2 * HOUR).await?;
        if name == "resent" {
            ensure!(saga.instances().resume(&id).await? == SagaResolution::Done);
            saga.pass_time(2 * HOUR).await?;
        }
        worker.close().await?;
    }
    Ok(())
}

/// A refusal compensates only if it answers the pivot's only command.
pub(crate) async fn finish<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    let saga = definition(pool, DECADES)?;
    let reply = async |id: &str, reply: Result<(), &str>| {
        let envelope = Envelope::new("answered").with_correlation_id(format!("courier/{id}"));
        let mut transaction = pool.begin().await?;
        saga.route_reply(&mut transaction, &envelope, "ship", reply).await?;
        anyhow::Ok(transaction.commit().await?)
    };
    for (name, status) in [("unanswered", SagaStatus::Running), ("waiting", SagaStatus::Waiting)] {
        let id = format!("{prefix}{name}");
        ensure!(saga.instances().find(&id).await?.context("no instance")?.status == status);
        reply(&id, Err("no van")).await?;
        ensure!(saga.run(&id, &()).await?.compensated() == ["charge"], "{id}");
    }
    let id = format!("{prefix}resent");
    reply(&id, Err("no van")).await?;
    ensure!(saga.run(&id, &()).await.is_err_and(|error| error.kind() == ErrorKind::Halted));
    reply(&id, Ok(())).await?;
    ensure!(saga.run(&id, &()).await?.is_complete());
    Ok(())
}
