//! A saga whose step has asked for a long delay. `scripts/check-rollback` also builds this file against
//! the previous release, so it can use only that API.

use std::time::Duration;

use acemq::{
    Saga,
    saga::{DurableSaga, SagaBegun, SagaFilter, SagaResolution, StepContext},
};
use acemq_sql::{SqlDatabase, SqlSagaStore};
use anyhow::{Result, ensure};
use sqlx::Pool;
use testkit::eventually;

use crate::DEADLINE;

type Quota<DB> = DurableSaga<(), u32, SqlSagaStore<DB>>;

/// Its output is the attempt that succeeded.
fn definition<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<Quota<DB>> {
    let call = async |(): (), step: StepContext| {
        ensure!(step.attempt() > 1, acemq::retry_after(Duration::from_mins(30), "429"));
        Ok(step.attempt())
    };
    let steps = Saga::durable("quota", SqlSagaStore::new(pool.clone()));
    Ok(steps.external_action("call", call).pivot().build()?)
}

async fn is_retrying<DB: SqlDatabase>(saga: &Quota<DB>, id: &str) -> bool {
    let retrying = saga.instances().list(&SagaFilter::new().retrying()).await;
    retrying.is_ok_and(|instances| instances.iter().any(|instance| instance.id == id))
}

/// Leaves an instance that has failed once, whose id begins with `prefix`.
pub(crate) async fn leave<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    let id = format!("{prefix}delayed");
    let saga = definition(pool)?;
    let worker = saga.worker().start();
    ensure!(saga.start(&id, &()).await? == SagaBegun::New);
    eventually("it is delayed", DEADLINE, async || is_retrying(&saga, &id).await).await;
    Ok(worker.close().await?)
}

/// After a single failure, only the stored long delay makes an instance retrying and resumable.
pub(crate) async fn finish<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    let id = format!("{prefix}delayed");
    let saga = definition(pool)?;
    ensure!(is_retrying(&saga, &id).await);
    ensure!(saga.instances().resume(&id).await? == SagaResolution::Done);
    ensure!(saga.run(&id, &()).await?.output() == Some(&2));
    Ok(())
}
