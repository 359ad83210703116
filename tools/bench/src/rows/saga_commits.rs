//! What a saga costs beyond a handwritten saga.

mod baseline;

use acemq::{Saga, saga::StepContext};
use acemq_sql::{PostgresSagaStore, PostgresTx};
use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Executor as _, SqlStr};
use uuid::Uuid;

use self::baseline::HandwrittenSaga;
use crate::{
    bench::{Bench, table_name},
    finding::Measure,
    orders::shared,
    pairs::{Pair, Side, alternate_sides, timed},
    row::Row,
};

const BY_HAND: &str = "`run` of a saga with three transactional steps that each insert a row, against \
    a handwritten sqlx saga that inserts a leased instance and records its progress in each step's \
    transaction; that transaction limits its idle time, detects a dead client, and is checked to be \
    open; one instance at a time, PostgreSQL";
const UNGUARDED: &str = "as `saga/by-hand`, against a reference without those three guards";
const STEPS: usize = 3;

pub(super) fn rows() -> Vec<Row> {
    let row = |name, about, measure, is_guarded| {
        Row::compare(name, about, measure, async move |bench| run(bench, is_guarded).await)
            .rounds(41)
            .messages(100)
    };
    vec![
        row("saga/by-hand", BY_HAND, Measure::FOR_INFORMATION, true),
        row("saga/unguarded", UNGUARDED, Measure::FOR_INFORMATION, false),
        row("distance/saga/by-hand", BY_HAND, Measure::throughput_at_least(0.9), true)
            .rounds(17)
            .messages(20)
            .at_distance(),
    ]
}

async fn insert((): (), step: StepContext<SqlStr>, tx: &mut PostgresTx) -> Result<()> {
    sqlx::query(step.state().clone()).bind(step.id()).execute(&mut **tx).await?;
    Ok(())
}

async fn run(bench: &Bench, is_guarded: bool) -> Result<Vec<Pair>> {
    let pool = bench.postgres_pool().await?;
    let [sagas, progress, effects] = [table_name(), table_name(), table_name()];
    let handwritten = HandwrittenSaga::create(&pool, &progress, is_guarded).await?;
    let store = PostgresSagaStore::new(pool.clone()).table(&sagas)?;
    store.create_table_if_absent().await?;
    pool.execute(AssertSqlSafe(format!("CREATE TABLE {effects} (id TEXT)"))).await?;
    let statement = shared(format!("INSERT INTO {effects} VALUES ($1)"));
    let saga = Saga::durable("order", store)
        .with_state(statement.clone())
        .transactional_step("reserve", insert)
        .transactional_step("charge", insert)
        .transactional_step("ship", insert)
        .build()?;

    let instances = bench.messages;
    let reading = async |side| {
        let saga = saga.clone();
        let handwritten = handwritten.clone();
        let statement = statement.clone();
        let plain = pool.clone();
        let took = timed(async move {
            for id in (0..instances).map(|_| Uuid::new_v4().to_string()) {
                match side {
                    Side::Acemq => ensure!(saga.run(&id, &()).await?.output().is_some()),
                    Side::Reference => handwritten.run(&plain, &statement, &id).await?,
                }
            }
            Ok(())
        })
        .await?;
        let rows = pool.execute(AssertSqlSafe(format!("DELETE FROM {effects}"))).await?;
        let expected = instances * STEPS;
        ensure!(rows.rows_affected() == expected as u64, "{rows:?} instead of {expected}");
        Ok(took)
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    pool.execute(AssertSqlSafe(format!("DROP TABLE {sagas}, {progress}, {effects}"))).await?;
    pairs
}
