//! A relay's memory while it drains a large outbox.

use std::time::Duration;

use acemq::{Client, ErrorKind, OutboxRelay, outbox::OutboxStore as _};
use acemq_sql::PostgresOutbox;
use anyhow::{Result, ensure};
use tokio::time::sleep;

use super::{Figure, Rounds, figure, in_child, peak_memory};
use crate::{
    Options,
    bench::{Bench, QueueKind::Classic, declare, wait_for_depth},
    outbox,
};

pub(super) const ABOUT: &str = "peak memory of a process that only relays, with batches of 500, \
    and its growth after the first fifth of the records";

pub(super) const FIGURES: &[Figure] =
    &[figure("peak", "MB", Some(100.0)), figure("growth", "MB", Some(10.0))];

const BATCH: usize = 500;
/// The interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    outbox::in_postgres(bench, async |outbox| {
        let mut rounds = Vec::with_capacity(bench.rounds);
        for _ in 0..bench.rounds {
            let queue = declare(&bench.mq, Classic).await?;
            outbox.fill(&bench.mq, &queue, bench.messages).await?;
            let figures = in_child(bench, &["--drain", &outbox.table]).await?;
            wait_for_depth(&bench.mq, &queue, bench.messages).await?;
            outbox.check_drained().await?;
            delete(&bench.mq, &queue).await?;
            rounds.push(figures);
        }
        Ok(rounds)
    })
    .await
}

/// Deletes a queue, retrying timeouts. A large queue can take longer than the operation timeout.
async fn delete(mq: &Client, queue: &str) -> Result<()> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match mq.delete_queue(queue).await {
            Err(error) if error.kind() == ErrorKind::Timeout && attempts < 12 => {}
            deleted => return deleted.map_err(Into::into),
        }
    }
}

/// The child process: drains a table and prints its peak memory and growth.
pub(super) async fn drain(options: &Options, table: &str) -> Result<()> {
    let mq = acemq::connect(&options.broker).client_name("bench").await?;
    let pool = sqlx::PgPool::connect(&options.postgres).await?;
    let store = PostgresOutbox::new(pool.clone()).table(table)?;
    let records = store.pending_count().await?;
    let relay = OutboxRelay::builder(&mq, store).batch(BATCH).start();
    let mut early = None;
    while relay.published() < records {
        ensure!(relay.failed() == 0, "{} records failed", relay.failed());
        if early.is_none() && relay.published() >= records / 5 {
            early = Some(peak_memory()?);
        }
        sleep(POLL_INTERVAL).await;
    }
    mq.close().await?;
    pool.close().await;
    let peak = peak_memory()?;
    println!("{}", serde_json::to_string(&[peak, peak - early.unwrap_or(peak)])?);
    Ok(())
}
