// Joining two events, on SQLite. Each event's handler calls `join`.
//
// The upsert locks the order's row, so the second event waits for the first, and then sees its flag. The same
// statement runs on PostgreSQL. On MySQL and MariaDB, use three: an `INSERT … ON DUPLICATE KEY UPDATE` that
// changes no flag, a `SELECT … FOR UPDATE`, and the `UPDATE`.
//
// Delete a complete row only when its events can no longer be sent again.

use acemq::{Client, Event, Message};
use acemq_sql::{SqliteOutbox, SqliteTx};

#[derive(serde::Serialize)]
struct OrderReady(String);

impl Event for OrderReady {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.ready";
}

// Returns true only for the event that completes the pair.
const NOTE_EVENT: &str = "
    INSERT INTO progress (order_id, paid, packed) VALUES ($1, $2, $3)
    ON CONFLICT (order_id) DO UPDATE SET paid = progress.paid OR $2, packed = progress.packed OR $3
    WHERE NOT (progress.paid AND progress.packed)
    RETURNING paid AND packed";

async fn join(
    (mq, outbox): (Client, SqliteOutbox),
    order: Message<String>,
    (paid, packed): (bool, bool),
    tx: &mut SqliteTx,
) -> anyhow::Result<()> {
    let note = sqlx::query_scalar(NOTE_EVENT).bind(order.payload()).bind(paid).bind(packed);
    if note.fetch_optional(&mut **tx).await? == Some(true) {
        let ready = OrderReady(order.payload().clone());
        outbox.add(tx, &mq.record(&ready).caused_by(order.envelope()).await?).await?;
    }
    Ok(())
}
