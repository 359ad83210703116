// Allows each tenant 20 jobs a second, across all replicas.

use std::time::{Duration, UNIX_EPOCH};

use acemq::OutboxRecord;
use acemq_sql::PostgresOutbox;
use sqlx::PgTransaction;

const NEXT_SLOT: &str = "
    INSERT INTO slots VALUES ($1, now()) ON CONFLICT (tenant)
    DO UPDATE SET at = greatest(slots.at + interval '50 ms', now())
    RETURNING extract(epoch FROM at)::float8";

async fn enqueue(
    outbox: &PostgresOutbox,
    tx: &mut PgTransaction<'_>,
    tenant: &str,
    job: OutboxRecord,
) -> anyhow::Result<()> {
    let seconds: f64 = sqlx::query_scalar(NEXT_SLOT).bind(tenant).fetch_one(&mut **tx).await?;
    Ok(outbox.add(tx, &job.at(UNIX_EPOCH + Duration::from_secs_f64(seconds))).await?)
}
