//! Keeps a few of each tenant's chunks in the queue. The others wait in their table, where they delay nobody.
//!
//! Every change to a tenant's imports happens between [`lock`] and [`commit`], which fills the free places.
//! A chunk gives up its place when it is stored, fails or is cancelled. If its message is lost or parked,
//! the place expires, and the chunk is sent again with a new ticket.

use acemq::Event;
use anyhow::Result;
use serde::{Deserialize, Serialize};
use sqlx::PgTransaction;

use crate::App;

/// How many chunks of one tenant are in the queue or being handled.
const PLACES: i64 = 8;

pub(crate) type Tx = PgTransaction<'static>;

#[derive(Serialize, Deserialize)]
pub(crate) struct ChunkDue {
    pub(crate) tenant: String,
    pub(crate) import: i64,
    pub(crate) id: i64,
    /// Only the chunk's latest message counts.
    pub(crate) ticket: i32,
}

impl Event for ChunkDue {
    const EXCHANGE: &str = "imports";
    const TYPE: &str = "chunk.due";
}

/// With `IN` instead of an array, PostgreSQL would expect many rows, and scan the table.
const FILL: &str = "
    UPDATE chunks SET status = 'sent', due_at = now() + $3, ticket = ticket + 1
    WHERE id = ANY(ARRAY(
        SELECT id FROM chunks
        WHERE tenant = $1 AND status = 'waiting' AND due_at <= now()
        ORDER BY due_at, id
        LIMIT (SELECT greatest($2 - count(*), 0) FROM chunks WHERE tenant = $1 AND status = 'sent')))
    RETURNING import, id, ticket";

/// An expired chunk queues up behind the tenant's others.
const EXPIRE: &str = "
    UPDATE chunks SET status = 'waiting' WHERE tenant = $1 AND status = 'sent' AND due_at <= now()";

/// Begins a transaction that holds the tenant's lock.
pub(crate) async fn lock(app: &App, tenant: &str) -> Result<Tx> {
    let mut tx = app.pool.begin().await?;
    let lock = sqlx::query("SELECT pg_advisory_xact_lock(hashtextextended($1, 0))");
    lock.bind(tenant).execute(&mut *tx).await?;
    Ok(tx)
}

/// Frees the places that have been held for longer than the lease.
pub(crate) async fn expire(tx: &mut Tx, tenant: &str) -> Result<()> {
    sqlx::query(EXPIRE).bind(tenant).execute(&mut **tx).await?;
    Ok(())
}

/// Commits, with a message for each chunk that gets a free place.
pub(crate) async fn commit(app: &App, mut tx: Tx, tenant: &str) -> Result<()> {
    let fill = sqlx::query_as(FILL).bind(tenant).bind(PLACES).bind(app.settings.lease);
    let mut records = Vec::new();
    for (import, id, ticket) in fill.fetch_all(&mut *tx).await? {
        let due = ChunkDue { tenant: tenant.to_owned(), import, id, ticket };
        records.push(app.mq.record(&due).await?);
    }
    app.outbox.add_all(&mut tx, &records).await?;
    tx.commit().await?;
    app.outbox.wake();
    Ok(())
}
