//! A saga worker, and a replica that cancels. `scripts/check-rollback` also builds this file against the
//! previous release, so it can use only that API.

use std::{env, time::Duration};

use acemq::{
    Saga,
    saga::{CancelOutcome, DurableSaga, SagaResolution, StepContext},
};
use acemq_sql::{PostgresOutbox, PostgresSagaStore, PostgresTx};
use anyhow::{Result, ensure};
use sqlx::{PgPool, query};

pub(crate) const POLL: Duration = Duration::from_millis(20);
/// Gives a cancellation time to arrive during a step.
const WORK: Duration = Duration::from_millis(50);

pub(crate) type Order = DurableSaga<(), (), PostgresSagaStore>;

pub(crate) async fn apply((): (), step: StepContext, tx: &mut PostgresTx) -> Result<()> {
    query("INSERT INTO effects VALUES ($1, 1)").bind(step.key()).execute(&mut **tx).await?;
    tokio::time::sleep(WORK).await;
    Ok(())
}

async fn revert((): (), step: StepContext, tx: &mut PostgresTx) -> Result<()> {
    let update = query("UPDATE effects SET amount = amount - 1 WHERE key = $1");
    update.bind(step.key()).execute(&mut **tx).await?;
    Ok(())
}

pub(crate) fn order(pool: &PgPool) -> Result<Order> {
    let bank = |sql: &'static str| {
        let pool = pool.clone();
        async move |(): (), step: StepContext| {
            query(sql).bind(step.key()).execute(&pool).await?;
            tokio::time::sleep(WORK).await;
            anyhow::Ok(())
        }
    };
    let charge = bank("INSERT INTO effects VALUES ($1, 1) ON CONFLICT DO NOTHING");
    let refund =
        bank("INSERT INTO effects VALUES ($1, 0) ON CONFLICT (key) DO UPDATE SET amount = 0");
    let steps = Saga::durable("order", PostgresSagaStore::new(pool.clone()))
        .lease(Duration::from_secs(1))
        .external_step("charge", charge, refund)
        // After a cancellation, the undo waits for it.
        .timeout(Duration::from_secs(2))
        .transactional_step("pack", apply)
        .transactional_compensation(revert)
        .transactional_step("ship", apply);
    Ok(steps.build()?)
}

/// A charge, and a pivot in another service.
pub(crate) fn delivery(pool: &PgPool) -> Result<Order> {
    let bank = async |(): (), _: StepContext| {
        tokio::time::sleep(WORK).await;
        anyhow::Ok(())
    };
    let store = PostgresSagaStore::new(pool.clone()).outbox(PostgresOutbox::new(pool.clone()));
    let steps = Saga::durable("delivery", store)
        .external_step("charge", bank, bank)
        .message_action("ship", async |(): (), _: StepContext| anyhow::Ok([]))
        .pivot();
    Ok(steps.build()?)
}

mod on_demand {
    use super::*;

    #[tokio::test]
    #[ignore = "the rollback test runs it in the previous release"]
    async fn works_until_it_is_killed() -> Result<()> {
        let pool = PgPool::connect(&env::var("ACEMQ_SAGA_DATABASE")?).await?;
        // The current release has turned this step into a waiting one.
        let approval = Saga::durable("approval", PostgresSagaStore::new(pool.clone()));
        let approval: Order = approval.transactional_step("approved", apply).build()?;
        let _workers = [order(&pool)?, delivery(&pool)?, approval]
            .map(|saga| saga.worker().poll(POLL).start());
        std::future::pending().await
    }

    /// The current release has given the saga `order` a hook for some instances, and a pivot for another,
    /// which has passed it. This replica has the steps of neither.
    #[tokio::test]
    #[ignore = "the rollback test runs it in the previous release"]
    async fn cancels_hooks_but_no_pivot() -> Result<()> {
        let pool = PgPool::connect(&env::var("ACEMQ_SAGA_DATABASE")?).await?;
        let order = order(&pool)?;
        let mut tx = pool.begin().await?;
        ensure!(order.cancel(&mut tx, "hook-replica", "asked").await? == CancelOutcome::Accepted);
        tx.commit().await?;
        ensure!(order.instances().cancel("hook-operator", "asked").await? == SagaResolution::Done);

        let mut tx = pool.begin().await?;
        ensure!(order.cancel(&mut tx, "pivot", "asked").await? == CancelOutcome::AlreadyCompleted);
        tx.commit().await?;
        ensure!(order.instances().cancel("pivot", "asked").await? == SagaResolution::NotUnresolved);
        Ok(())
    }
}
