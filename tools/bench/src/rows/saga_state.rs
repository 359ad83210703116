//! A saga whose steps pass on a large document.

use acemq::{Saga, saga::StepContext};
use acemq_sql::{PostgresSagaStore, PostgresTx};
use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use sqlx::{AssertSqlSafe, Executor as _, PgPool, SqlStr};
use uuid::Uuid;

use crate::{
    bench::{Bench, table_name},
    finding::Measure,
    orders::shared,
    pairs::{Pair, Side, alternate_sides, timed},
    row::Row,
};

const ABOUT: &str = "`run` of a saga whose ten transactional steps each return a document of 20 KB, \
    against a transaction for each step that inserts the document as a row of its own. acemq rewrites \
    all earlier outputs at each step; one instance at a time, PostgreSQL";
const STEPS: usize = 10;
/// Makes a document 20 KB of JSON.
const LINES: usize = 310;

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    item: String,
    quantity: usize,
}

pub(super) fn rows() -> Vec<Row> {
    let row = Row::compare("saga/large-state", ABOUT, Measure::Time { at_most: None }, run);
    vec![row.rounds(9).messages(10)]
}

async fn pass_on(lines: Vec<Line>, _: StepContext, _: &mut PostgresTx) -> Result<Vec<Line>> {
    Ok(lines)
}

async fn by_hand(pool: &PgPool, insert: &SqlStr, id: &str, lines: &[Line]) -> Result<()> {
    // The input, and then each output.
    for step in 0..=i32::try_from(STEPS)? {
        let mut transaction = pool.begin().await?;
        let row =
            sqlx::query(insert.clone()).bind(id).bind(step).bind(serde_json::to_string(lines)?);
        row.execute(&mut *transaction).await?;
        transaction.commit().await?;
    }
    Ok(())
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    let pool = bench.postgres_pool().await?;
    let [sagas, outputs] = [table_name(), table_name()];
    let store = PostgresSagaStore::new(pool.clone()).table(&sagas)?;
    store.create_table_if_absent().await?;
    let create =
        format!("CREATE TABLE {outputs} (id TEXT, step INT, output TEXT, PRIMARY KEY (id, step))");
    pool.execute(AssertSqlSafe(create)).await?;
    let insert = shared(format!("INSERT INTO {outputs} VALUES ($1, $2, $3)"));
    let first = Saga::durable("order", store).transactional_step("step-1", pass_on);
    let saga = (2..=STEPS)
        .fold(first, |saga, step| saga.transactional_step(format!("step-{step}"), pass_on))
        .build()?;
    let line = |quantity| Line { item: Uuid::new_v4().to_string(), quantity };
    let lines: Vec<_> = (0..LINES).map(line).collect();

    let instances = bench.messages;
    let reading = async |side| {
        let (saga, pool, insert, lines) =
            (saga.clone(), pool.clone(), insert.clone(), lines.clone());
        timed(async move {
            for id in (0..instances).map(|_| Uuid::new_v4().to_string()) {
                match side {
                    Side::Acemq => ensure!(saga.run(&id, &lines).await?.output().is_some()),
                    Side::Reference => by_hand(&pool, &insert, &id, &lines).await?,
                }
            }
            Ok(())
        })
        .await
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    pool.execute(AssertSqlSafe(format!("DROP TABLE {sagas}, {outputs}"))).await?;
    pairs
}
