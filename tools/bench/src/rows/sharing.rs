//! Subscriptions whose messages share transactions.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use tokio::{sync::mpsc::unbounded_channel, time::sleep};

use super::consume::PREFETCH;
use crate::{
    bench::{Bench, QueueKind::Quorum, declare, queue_name},
    finding::Measure,
    ledger::{self, Ledger, Transactions, Work},
    pairs::{Pair, Reading, Side, alternate_sides, timed, timed_with_output},
    raw,
    row::Row,
    usage::cpu_seconds,
};

const INSERTS: &str = "`subscribe` with `in_shared_transaction` against `in_transaction`, both with \
    their presets; the handler inserts a row; PostgreSQL, a backlog in a quorum queue";
const CONTENDED: &str = "as `shared/8-handlers`, but each message updates one of 100 rows";
const FAILING: &str = "as `shared/8-handlers`, but one message in 20 is rejected after its insert";
const PLAIN: &str = "as `shared/8-handlers`, against lapin with prefetch 200 and one plain sqlx \
    transaction per message, which does not deduplicate";
const IDLE: &str = "as `shared/8-handlers`, one message at a time; the median time from a send to \
    the end of its handler's statement";

/// Lets the previous message's commit and ack finish.
const IDLE_GAP: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
enum Against {
    OwnTransactions,
    PlainSqlx,
}

pub(super) fn rows() -> Vec<Row> {
    use Against::{OwnTransactions, PlainSqlx};
    let mut rows = Vec::new();
    for is_distant in [false, true] {
        let prefix = if is_distant { "distance/shared" } else { "shared" };
        let mut add = |row: Row, near, far| {
            rows.push(if is_distant {
                row.messages(far).at_distance()
            } else {
                row.messages(near)
            });
        };
        for (name, about, limit, handlers, work, against, near, far) in [
            ("1-handler", INSERTS, 2.0, 1, Work::Insert, OwnTransactions, 2_000, 500),
            ("8-handlers", INSERTS, 2.0, 8, Work::Insert, OwnTransactions, 6_000, 3_000),
            ("100-rows", CONTENDED, 0.9, 8, Work::Update, OwnTransactions, 2_000, 1_000),
            ("failures", FAILING, 0.9, 8, Work::InsertOrFail, OwnTransactions, 2_000, 1_000),
            // Two round trips against four give less than 2, because a batch has its own too.
            ("plain-sqlx", PLAIN, 1.5, 8, Work::Insert, PlainSqlx, 6_000, 3_000),
        ] {
            let (name, limit) = (format!("{prefix}/{name}"), Measure::throughput_at_least(limit));
            let run = async move |bench: &Bench| backlog(bench, handlers, work, against).await;
            let row = Row::compare(name, about, limit, run);
            // This limit has the smallest margin.
            add(if matches!(against, PlainSqlx) { row.rounds(17) } else { row }, near, far);
        }
        let limit = Measure::time_at_most(1.1);
        add(Row::compare(format!("{prefix}/idle"), IDLE, limit, idle).rounds(12), 60, 30);
    }
    rows
}

fn transactions(side: Side) -> Transactions {
    match side {
        Side::Acemq => Transactions::Shared,
        Side::Reference => Transactions::Own,
    }
}

async fn backlog(
    bench: &Bench,
    handlers: usize,
    work: Work,
    against: Against,
) -> Result<Vec<Pair>> {
    let ledger = Ledger::create(bench.postgres_pool().await?, work).await?;
    let reading = async |side| {
        let took = match (side, against) {
            (Side::Reference, Against::PlainSqlx) => plain(bench, &ledger, handlers).await?,
            _ => subscribed(bench, &ledger, handlers, transactions(side)).await?,
        };
        ledger.check_and_clear(bench.messages).await?;
        Ok(took)
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    ledger.remove().await?;
    pairs
}

async fn subscribed(
    bench: &Bench,
    ledger: &Ledger,
    handlers: usize,
    transactions: Transactions,
) -> Result<Reading> {
    let (mq, queue, messages) = (&bench.mq, queue_name(), bench.messages);
    // Paused, so that declaring the queues is not timed.
    let consumer = ledger.subscribe(mq, &queue, handlers, transactions).await?;
    consumer.pause().await?;
    ledger::fill(mq, &queue, messages).await?;
    let (took, _consumer) = timed_with_output(async move {
        consumer.resume().await?;
        ledger::settled(&consumer, messages).await;
        consumer.close().await?;
        Ok(consumer)
    })
    .await?;
    ledger::delete_queues(mq, &queue).await?;
    Ok(took)
}

async fn plain(bench: &Bench, ledger: &Ledger, handlers: usize) -> Result<Reading> {
    let (queue, messages) = (declare(&bench.mq, Quorum).await?, bench.messages);
    ledger::fill(&bench.mq, &queue, messages).await?;
    let (channel, ledger, name) = (bench.raw.consuming().await?, ledger.clone(), queue.clone());
    let took = timed(async move {
        let ledger = &ledger;
        raw::handle(channel, &name, messages, PREFETCH, handlers, |delivery| async move {
            let number: i64 = serde_json::from_slice(&delivery.data)?;
            let mut transaction = ledger.pool.begin().await?;
            sqlx::query(ledger.statement.clone()).bind(number).execute(&mut *transaction).await?;
            Ok(transaction.commit().await?)
        })
        .await
    })
    .await?;
    ledger::delete_queues(&bench.mq, &queue).await?;
    Ok(took)
}

/// Returns readings whose time per message is the median.
async fn idle(bench: &Bench) -> Result<Vec<Pair>> {
    let (mq, messages) = (&bench.mq, bench.messages);
    let ledger = Ledger::create(bench.postgres_pool().await?, Work::Insert).await?;
    let reading = async |side| {
        let (mut ledger, queue, (sender, mut applied)) =
            (ledger.clone(), queue_name(), unbounded_channel());
        ledger.applied = Some(sender);
        let consumer = ledger.subscribe(mq, &queue, 8, transactions(side)).await?;
        let (cpu, mut latencies) = (cpu_seconds(), Vec::new());
        for number in (0..).take(messages) {
            sleep(IDLE_GAP).await;
            let sent = Instant::now();
            let (confirmed, latency) =
                tokio::join!(ledger::send(mq, &queue, [number].into_iter()), async {
                    applied.recv().await.map(|()| sent.elapsed())
                });
            confirmed?;
            latencies.push(latency.context("the consumer has ended")?);
        }
        let cpu_seconds = cpu_seconds() - cpu;
        consumer.close().await?;
        ledger::delete_queues(mq, &queue).await?;
        ledger.check_and_clear(messages).await?;
        latencies.sort_unstable();
        Ok(Reading {
            seconds: latencies[messages / 2].as_secs_f64() * messages as f64,
            cpu_seconds,
        })
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    ledger.remove().await?;
    pairs
}
