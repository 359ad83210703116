//! A relay's cost while an open snapshot keeps PostgreSQL from removing dead rows.

use acemq::OutboxRelay;
use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection, Postgres};

use super::{Figure, Rounds, figure};
use crate::{
    bench::{Bench, QueueKind::Quorum, declare, wait_for_depth},
    outbox::{self, Outbox, drain},
    pairs::timed,
};

pub(super) const ABOUT: &str = "a default relay's cost for a backlog after six equal backlogs, all \
    behind an idle `REPEATABLE READ` transaction, over the same without that transaction; buffers are \
    the table and index pages that PostgreSQL accessed; a quorum queue";

pub(super) const FIGURES: &[Figure] = &[
    figure("buffers / buffers without a snapshot", "", None),
    figure("time / time without a snapshot", "", None),
    figure("buffers per record", "", None),
];

const EARLIER_BACKLOGS: usize = 6;

/// The cost of relaying one backlog.
struct Cost {
    buffers: f64,
    seconds: f64,
}

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let mut rounds = Vec::with_capacity(bench.rounds);
    for _ in 0..bench.rounds {
        let (without, with) = (last_backlog(bench).await?, behind_snapshot(bench).await?);
        rounds.push(vec![
            with.buffers / without.buffers,
            with.seconds / without.seconds,
            with.buffers / bench.messages as f64,
        ]);
    }
    Ok(rounds)
}

async fn behind_snapshot(bench: &Bench) -> Result<Cost> {
    let mut idle = PgConnection::connect(&bench.postgres).await?;
    let snapshot = "SELECT pg_current_snapshot()::text";
    idle.execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
    let before: String = sqlx::query_scalar(snapshot).fetch_one(&mut idle).await?;
    let cost = last_backlog(bench).await?;
    let after: String = sqlx::query_scalar(snapshot).fetch_one(&mut idle).await?;
    ensure!(before == after, "the snapshot did not stay open");
    idle.close().await?;
    Ok(cost)
}

async fn last_backlog(bench: &Bench) -> Result<Cost> {
    outbox::in_postgres(bench, async |outbox| {
        // Autovacuum's accesses would be counted as the relay's.
        let alter = format!("ALTER TABLE {} SET (autovacuum_enabled = false)", outbox.table);
        outbox.pool.execute(AssertSqlSafe(alter)).await?;
        for _ in 0..EARLIER_BACKLOGS {
            relay_backlog(bench, outbox).await?;
        }
        relay_backlog(bench, outbox).await
    })
    .await
}

async fn relay_backlog(bench: &Bench, outbox: &Outbox<Postgres>) -> Result<Cost> {
    let queue = declare(&bench.mq, Quorum).await?;
    outbox.fill(&bench.mq, &queue, bench.messages).await?;
    let before = buffers(outbox).await?;
    let relay = OutboxRelay::builder(&bench.mq, outbox.store.clone());
    let took = timed(drain(relay, bench.messages)).await?;
    let accessed = buffers(outbox).await? - before;
    ensure!(accessed > 0, "PostgreSQL counted no buffers; enable track_counts");
    wait_for_depth(&bench.mq, &queue, bench.messages).await?;
    outbox.check_drained().await?;
    bench.mq.delete_queue(&queue).await?;
    Ok(Cost { buffers: accessed as f64, seconds: took.seconds })
}

/// Returns the table and index pages accessed so far. Needs PostgreSQL 15.
async fn buffers(outbox: &Outbox<Postgres>) -> Result<i64> {
    // Each backend keeps its counts for up to ten seconds, so every connection must flush.
    let mut flushed = Vec::new();
    while flushed.len() < outbox.pool.size() as usize {
        let mut connection = outbox.pool.acquire().await?;
        connection.execute("SELECT pg_stat_force_next_flush()").await?;
        flushed.push(connection);
    }
    drop(flushed);
    let select = "SELECT heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read \
        FROM pg_statio_user_tables WHERE relid = $1::text::regclass";
    Ok(sqlx::query_scalar(select).bind(&outbox.table).fetch_one(&outbox.pool).await?)
}
