//! Adds the table of ordering keys to an outbox of 0.2.0 or earlier.

use acemq::{Client, outbox::OutboxStore as _};
use acemq_sql::{SqlDatabase, SqlOutbox};
use anyhow::{Context as _, Result, ensure};
use sqlx::Pool;

use crate::service::{KEYS, emit};

/// Adds the record `id` with the first key. That is refused until the table has been created.
pub(crate) async fn add_keyed_record<DB: SqlDatabase>(
    pool: &Pool<DB>,
    mq: &Client,
    outbox: &SqlOutbox<DB>,
    id: &str,
) -> Result<()> {
    let orders = mq.publisher("", "orders");
    let record = emit!(orders.record().ordering_key(KEYS[0]), id);
    let add = async || {
        let mut transaction = pool.begin().await?;
        outbox.add(&mut transaction, &record).await?;
        anyhow::Ok(transaction.commit().await?)
    };
    let before = outbox.pending_count().await?;

    let refusal = add().await.err().context("the record was added without a stamp")?.to_string();
    ensure!(refusal.contains("CREATE TABLE") && refusal.contains("_keys"), "{refusal}");
    outbox.create_table_if_absent().await?;
    let after = outbox.pending_count().await?;
    ensure!(after == before, "the migration has left {after} of {before} records");
    add().await
}
