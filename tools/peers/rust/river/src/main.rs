//! River, a job queue in PostgreSQL that needs no broker.
//!
//! This follows the crate's `transactions` example: a job is inserted in the order's transaction,
//! and completed in the transaction of its effect. With `--defaults`, fetching is not tuned.
//! With `--same-workers`, it has as many workers as acemq has handlers.

use std::time::Duration;

use anyhow::Result;
use contest::{APPLY_EFFECT, CONNECTIONS, HANDLERS, Job, Kind, PLACE_ORDER_RETURNING_ID, measured};
use riverqueue::{
    Client, FETCH_COOLDOWN_MIN, JobArgs, QUEUE_DEFAULT, QueueConfig, WorkContext, WorkOutcome,
    Workers,
    database::begin_postgres,
    migrate::PostgresMigrator,
    sqlx::{self, PgPool, postgres::PgPoolOptions},
};
use serde::{Deserialize, Serialize};

/// River has no default. One fetch claims at most this many jobs.
const WORKERS: usize = 200;
/// The fetch settings of River's own benchmark, `riverqueue bench`.
const FETCH_COOLDOWN: Duration = Duration::from_millis(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, Deserialize, JobArgs, Serialize)]
#[river(kind = "order_placed")]
struct OrderPlaced {
    order_id: i64,
    text: String,
}

#[tokio::main]
async fn main() -> Result<()> {
    let has_flag = |flag| std::env::args().any(|argument| argument == flag);
    let is_tuned = !has_flag("--defaults");
    let concurrency = if has_flag("--same-workers") { HANDLERS } else { WORKERS };
    contest::serve(|job| work(job, concurrency, is_tuned)).await
}

async fn work(job: Job, concurrency: usize, is_tuned: bool) -> Result<()> {
    let pool = PgPoolOptions::new().min_connections(CONNECTIONS).max_connections(CONNECTIONS);
    let pool = pool.connect(&job.postgres).await?;
    PostgresMigrator::new(pool.clone()).migrate_up().await?;
    let (client, text) = (client(&pool, job.kind, concurrency, is_tuned)?, job.text()?);
    let mut running = client.start()?;
    running.wait_ready().await?;
    measured(job.for_each_order(|| async {
        let mut transaction = pool.begin().await?;
        let order = sqlx::query_scalar(PLACE_ORDER_RETURNING_ID).fetch_one(&mut *transaction);
        let event = OrderPlaced { order_id: order.await?, text: text.clone() };
        client.insert(event).tx(&mut transaction).await?;
        Ok(transaction.commit().await?)
    }))
    .await?;
    running.stop().await?;
    pool.close().await;
    Ok(())
}

fn client(pool: &PgPool, kind: Kind, concurrency: usize, is_tuned: bool) -> Result<Client> {
    let (mut workers, effects) = (Workers::new(), pool.clone());
    workers.add_fn(move |context, job| apply(effects.clone(), context, job))?;
    let (client, queue) = (Client::builder(pool.clone()), QueueConfig::new(concurrency));
    let polling = queue.clone().with_fetch_poll_interval(POLL_INTERVAL);
    // The client's cooldown also paces insert notifications. Frequent ones lower the latency, but
    // PostgreSQL commits notifying transactions one at a time.
    let (client, queue) = match kind {
        _ if !is_tuned => (client, queue),
        Kind::Latency => (client.fetch_cooldown(FETCH_COOLDOWN_MIN), polling),
        _ => (client, polling.with_fetch_cooldown(FETCH_COOLDOWN)),
    };
    Ok(client.workers(workers).queue(QUEUE_DEFAULT, queue).build()?)
}

async fn apply(
    pool: PgPool,
    context: WorkContext,
    job: riverqueue::Job<OrderPlaced>,
) -> Result<WorkOutcome> {
    let mut transaction = begin_postgres(&pool).await?;
    sqlx::query(APPLY_EFFECT).bind(job.args.order_id).execute(&mut *transaction).await?;
    context.job_complete_tx(&mut transaction).await?;
    transaction.commit().await?;
    Ok(WorkOutcome::Complete)
}
