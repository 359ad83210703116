//! The cost of a claim in a table with many other rows.

use std::time::Duration;

use acemq::outbox::OutboxStore as _;
use acemq_sql::PostgresOutbox;
use anyhow::{Result, ensure};
use sqlx::Postgres;

use crate::{
    bench::Bench,
    finding::Measure,
    outbox::{self, Outbox},
    pairs::{Pair, Reading, alternate, timed},
    row::Row,
};

const BACKLOG: &str =
    "claims of 500 records from a backlog of 1,000,000, against a backlog of 20,000";

const BATCH: usize = 500;
const FEW: usize = 20_000;
const MANY: usize = 1_000_000;
const LEASE: Duration = Duration::from_secs(60);

pub(super) fn rows() -> Vec<Row> {
    let limit = Measure::time_at_most(1.20);
    vec![Row::compare("claim/backlog", BACKLOG, limit, backlog).rounds(25).messages(5_000)]
}

async fn backlog(bench: &Bench) -> Result<Vec<Pair>> {
    outbox::in_postgres(bench, async |few| {
        few.fill_pending(FEW).await?;
        outbox::in_postgres(bench, async |many| {
            many.fill_pending(MANY).await?;
            alternate(
                bench.rounds,
                async || reading(few, bench.messages).await,
                async || reading(many, bench.messages).await,
            )
            .await
        })
        .await
    })
    .await
}

/// Times claiming records, then releases them.
async fn reading(outbox: &Outbox<Postgres>, records: usize) -> Result<Reading> {
    let took = timed(claim(outbox.store.clone(), records)).await?;
    outbox.release_claims().await?;
    Ok(took)
}

async fn claim(store: PostgresOutbox, records: usize) -> Result<()> {
    for first in (0..records).step_by(BATCH) {
        let batch = BATCH.min(records - first);
        let claimed = store.claim_batch(batch, LEASE).await?.len();
        ensure!(claimed == batch, "{claimed} records were claimed, not {batch}");
    }
    Ok(())
}
