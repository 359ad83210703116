// Allows each tenant 20 jobs a second, across all replicas.
//
// A queue is first in, first out, so one tenant's large import would delay everybody else. Here each job takes
// its tenant's next free time slot, and stays in the outbox until then. Choose a rate that your consumers can
// sustain for several tenants at once.
//
// This limits the rate and not the concurrency, so spare capacity stays unused, and overdue jobs arrive
// together after an outage. Taking a slot locks the tenant's row, so do it last in your transaction.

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
