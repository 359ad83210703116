//! The reference relay on lapin and sqlx, for the same table.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use acemq::outbox::RelayOrder;
use anyhow::{Context as _, Result, ensure};
use futures_util::{TryStreamExt as _, stream::FuturesUnordered};
use lapin::{
    BasicProperties, Channel,
    types::{AMQPValue, FieldTable},
};
use serde_json::Value;
use sqlx::{AssertSqlSafe, Executor as _, FromRow as _, PgPool};

use super::BATCH;
use crate::raw::{PERSISTENT, send};

/// The columns needed to build a message.
const COLUMNS: &str = "id, routing_key, body, content_type, headers";

/// A row, in the order of [`COLUMNS`].
type Record = (String, String, String, String, String);

/// Publishes one record, mandatory, and checks its confirm.
async fn publish(
    channel: &Channel,
    (id, queue, body, content_type, headers): Record,
) -> Result<String> {
    let mut table = FieldTable::default();
    for (name, value) in serde_json::from_str::<BTreeMap<String, Value>>(&headers)? {
        let value = match value {
            Value::String(text) => AMQPValue::LongString(text.into()),
            Value::Number(number) => AMQPValue::LongLongInt(number.as_i64().context("a number")?),
            other => anyhow::bail!("a header {other}"),
        };
        table.insert(name.into(), value);
    }
    let properties = BasicProperties::default()
        .with_delivery_mode(PERSISTENT)
        .with_content_type(content_type.into())
        .with_headers(table)
        .with_message_id(id.as_str().into());
    send(channel, &queue, body.as_bytes(), properties).await?;
    Ok(id)
}

/// Publishes the records of each ordering key one at a time, and the keys concurrently.
async fn publish_by_key(channel: &Channel, batch: Vec<Record>) -> Result<Vec<String>> {
    let mut sequences = HashMap::<Value, Vec<Record>>::new();
    for record in batch {
        let mut headers: Value = serde_json::from_str(&record.4)?;
        sequences.entry(headers["x-acemq-ordering-key"].take()).or_default().push(record);
    }
    let in_order = |records: Vec<Record>| async move {
        let mut ids = Vec::with_capacity(records.len());
        for record in records {
            ids.push(publish(channel, record).await?);
        }
        Ok(ids)
    };
    let sequences: FuturesUnordered<_> = sequences.into_values().map(in_order).collect();
    sequences.try_concat().await
}

/// The fastest relay that we found for PostgreSQL: batches with pipelined confirms, overlapped with
/// the next claim and the previous mark.
pub(crate) async fn in_batches(
    channel: Arc<Channel>,
    pool: PgPool,
    table: String,
    records: usize,
) -> Result<()> {
    let marked = drain(&channel, &pool, &table, RelayOrder::Relaxed).await?;
    ensure!(marked == records, "{marked} of {records} records were published");
    Ok(())
}

/// Publishes batches until none is left, and returns the number of records.
pub(crate) async fn drain(
    channel: &Channel,
    pool: &PgPool,
    table: &str,
    order: RelayOrder,
) -> Result<usize> {
    // Otherwise PostgreSQL eventually picks a bitmap scan over all published rows.
    let by_index = "SET LOCAL enable_bitmapscan = off; SET LOCAL enable_seqscan = off; \
        SET LOCAL enable_sort = off; SET LOCAL jit = off; ";
    let claim = format!(
        "{by_index}WITH due AS MATERIALIZED (SELECT id FROM {table} \
         WHERE published_at IS NULL AND attempts < 10 \
         AND (locked_until IS NULL OR locked_until <= statement_timestamp()) \
         ORDER BY published_at, created_at, id LIMIT {BATCH} FOR UPDATE SKIP LOCKED), \
         claimed AS (UPDATE {table} AS o SET locked_by = 'baseline', \
         locked_until = clock_timestamp() + INTERVAL '1 minute' \
         FROM due WHERE o.id = due.id RETURNING o.*) \
         SELECT {COLUMNS} FROM claimed ORDER BY created_at, id"
    );
    let claim_batch = || async {
        let rows = pool.fetch_all(sqlx::raw_sql(AssertSqlSafe(claim.as_str()))).await?;
        Ok(rows.iter().map(Record::from_row).collect::<sqlx::Result<_>>()?)
    };
    let mark_batch = |ids: Vec<String>| async move {
        // The ids are UUIDs.
        let mark = format!(
            "{by_index}UPDATE {table} SET published_at = clock_timestamp(), locked_by = NULL, \
             locked_until = NULL WHERE id IN ('{}')",
            ids.join("', '")
        );
        pool.execute(sqlx::raw_sql(AssertSqlSafe(mark))).await?;
        Ok(())
    };
    pipelined(channel, order, claim_batch, mark_batch).await
}

/// Publishes a batch while it claims the next and marks the previous one. Counts the marked records.
async fn pipelined<C, M>(
    channel: &Channel,
    order: RelayOrder,
    claim_batch: impl Fn() -> C,
    mark: impl Fn(Vec<String>) -> M,
) -> Result<usize>
where
    C: Future<Output = Result<Vec<Record>>>,
    M: Future<Output = Result<()>>,
{
    let mark_batch = async |ids: Vec<String>| -> Result<usize> {
        let count = ids.len();
        if count > 0 {
            mark(ids).await?;
        }
        Ok(count)
    };
    let publish_batch = async |batch: Vec<Record>| -> Result<Vec<String>> {
        if order == RelayOrder::PerOrderingKey {
            return publish_by_key(channel, batch).await;
        }
        let published = batch.into_iter().map(|record| publish(channel, record));
        published.collect::<FuturesUnordered<_>>().try_collect().await
    };
    let (mut batch, mut published, mut marked) = (claim_batch().await?, Vec::new(), 0);
    while !batch.is_empty() || !published.is_empty() {
        let may_be_more = batch.len() == BATCH;
        let next = async { if may_be_more { claim_batch().await } else { Ok(Vec::new()) } };
        let done;
        (published, batch, done) =
            tokio::try_join!(publish_batch(batch), next, mark_batch(published))?;
        marked += done;
    }
    Ok(marked)
}
