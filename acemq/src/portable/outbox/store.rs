//! The `OutboxStore` implementation.
//!
//! Standard SQL has no `SKIP LOCKED`. A claim selects candidates, leases those that are still
//! available, and reads the ones that carry its token.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::{PortableOutbox, REASON_WIDTH};
use crate::{
    error::{Error, ErrorKind, Result},
    outbox::{
        Discard, OutboxCounts, OutboxRecord, OutboxSample, OutboxStore, StuckRecord,
        store::{
            ClaimRequest, ClaimedRecord, FailedRecord, OutboxSignal, RecordClaim, RelayLock,
            StoredRecord,
        },
    },
    portable::{
        connection::{Connection, Value},
        encoding::{self, now, to_number, to_string, to_time},
        table::{SLICE, restricted_to},
    },
};

const IS_DUE: &str = "state = 'pending' AND created_at <= ?";
const IS_SCHEDULED: &str = "state = 'pending' AND created_at > ?";
const IS_STUCK: &str = "state = 'stuck'";

/// The oldest available records that fit a request.
struct Candidates {
    /// Their stored ids, oldest first.
    ids: Vec<String>,
    ages: BTreeMap<String, Duration>,
    /// Whether no other record was available.
    is_all: bool,
}

impl<C: Connection> OutboxStore for PortableOutbox<C> {
    async fn claim_batch(&self, size: usize, lease: Duration) -> Result<Vec<ClaimedRecord>> {
        self.claim(ClaimRequest::new(size, lease)).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<ClaimedRecord>> {
        if request.order.is_ordered() {
            return Err(unordered());
        }
        let table = &self.table;
        let started = Instant::now();
        let Candidates { ids, ages, is_all } = self.candidates(request).await?;
        let token = encoding::token();
        let lease =
            format!("UPDATE {table} SET token = ?, available_at = ? WHERE available_at <= ?");
        let values = [token.clone().into(), encoding::after(request.lease).into(), now().into()];
        table.execute_on(&ids, &lease, &values).await?;

        let select = format!(
            "SELECT id, exchange_name, routing_key, content_type, created_at, attempts, \
             body_length, headers, body FROM {table} WHERE token = ?"
        );
        let mut claimed = Vec::with_capacity(ids.len());
        for ids in ids.chunks(SLICE) {
            let (select, values) = restricted_to(ids, &select, &values[..1]);
            for row in table.query(&format!("{select} ORDER BY created_at"), &values).await? {
                let age = ages.get(&row[0]).copied().unwrap_or_default();
                claimed.push(claimed_record(row, &token)?.with_age(age));
            }
        }
        if is_all {
            self.caught_up.set(started);
        }
        Ok(claimed)
    }

    async fn lead(&self, _wait: Duration) -> Result<Option<RelayLock>> {
        Err(unordered())
    }

    async fn mark_published(&self, claims: &[RecordClaim]) -> Result<()> {
        let sql = format!(
            "UPDATE {} SET state = 'published', published_at = ?, token = NULL, available_at = NULL \
             WHERE published_at IS NULL",
            self.table
        );
        self.table.execute_on(&ids_of(claims), &sql, &[now().into()]).await.map(drop)
    }

    async fn mark_failed(&self, failures: &[FailedRecord]) -> Result<()> {
        let table = &self.table;
        let count =
            "attempts = attempts + 1, token = NULL, last_error = ? WHERE id = ? AND token = ?";
        let last = self.max_attempts - 1;
        let back_off =
            format!("UPDATE {table} SET available_at = ?, {count} AND attempts < {last}");
        let give_up = format!("UPDATE {table} SET available_at = NULL, state = 'stuck', {count}");
        for FailedRecord { claim, reason, retry_after } in failures {
            let values = [
                encoding::after(*retry_after).into(),
                format!("{:.REASON_WIDTH$}", encoding::text(reason)).into(),
                encoding::key(claim.id()).into(),
                claim.token().into(),
            ];
            if table.execute(&back_off, &values).await? == 0 {
                table.execute(&give_up, &values[1..]).await?;
            }
        }
        Ok(())
    }

    async fn give_back(&self, claims: &[RecordClaim]) -> Result<()> {
        self.update_held(claims, "token = NULL, available_at = ?", now()).await
    }

    async fn renew(&self, claims: &[RecordClaim], lease: Duration) -> Result<()> {
        self.update_held(claims, "available_at = ?", encoding::after(lease)).await
    }

    async fn pending_count(&self) -> Result<u64> {
        Ok(self.counts().await?.pending())
    }

    async fn counts(&self) -> Result<OutboxCounts> {
        // One statement, so that a record that changes its state is counted once.
        let sql = format!(
            "SELECT COUNT(*), COUNT(CASE WHEN {IS_STUCK} THEN 1 END), \
             COUNT(CASE WHEN {IS_SCHEDULED} AND token IS NULL THEN 1 END), \
             COUNT(CASE WHEN token IS NOT NULL AND available_at > ? THEN 1 END), MIN(created_at) \
             FROM {} WHERE state IN ('pending', 'stuck')",
            self.table
        );
        let mut rows = self.table.query(&sql, &[now().into(), now().into()]).await?;
        let [total, stuck, scheduled, claimed, oldest] = rows.pop().unwrap_or_default();
        let mut counts = OutboxCounts::new(0, to_number(&claimed)?, to_number(&stuck)?, None);
        counts.scheduled = to_number(&scheduled)?;
        counts.waiting =
            to_number::<u64>(&total)?.saturating_sub(counts.pending() + counts.scheduled);
        counts.oldest = (counts.pending() > 0).then(|| age(&oldest)).transpose()?;
        Ok(counts)
    }

    async fn sample(&self, limit: u64) -> Result<OutboxSample> {
        let now = [now().into()];
        let due = self.creation_times(limit, IS_DUE, &now).await?;
        Ok(OutboxSample {
            backlog: due.len() as u64,
            oldest: due.first().map(|oldest| age(oldest)).transpose()?,
            stuck: self.creation_times(limit, IS_STUCK, &[]).await?.len() as u64,
            scheduled: self.creation_times(limit, IS_SCHEDULED, &now).await?.len() as u64,
        })
    }

    async fn stuck(&self, limit: usize) -> Result<Vec<StuckRecord>> {
        let sql = format!(
            "SELECT id, exchange_name, routing_key, attempts, last_error, created_at FROM {} \
             WHERE {IS_STUCK}",
            self.table
        );
        let read = |[id, exchange, routing_key, attempts, last_error, created_at]: [String; 6]| {
            Ok(StuckRecord {
                id: to_string(&id),
                exchange: to_string(&exchange),
                routing_key: to_string(&routing_key),
                attempts: to_number(&attempts)?,
                last_error: Some(to_string(&last_error)),
                created_at: Some(to_time(&created_at)?),
            })
        };
        self.table.first(limit, &sql, &[]).await?.into_iter().map(read).collect()
    }

    async fn retry(&self, id: &str) -> Result<bool> {
        Ok(self.retry_stuck(&[encoding::key(id)]).await? > 0)
    }

    async fn retry_all(&self) -> Result<u64> {
        let sql = format!("SELECT id FROM {} WHERE {IS_STUCK}", self.table);
        self.retry_stuck(self.table.query::<1>(&sql, &[]).await?.as_flattened()).await
    }

    async fn discard(&self, id: &str) -> Result<Discard> {
        let table = &self.table;
        let unpublished = format!("FROM {table} WHERE id = ? AND published_at IS NULL");
        let delete = format!("DELETE {unpublished} AND (token IS NULL OR available_at <= ?)");
        let values = [encoding::key(id).into(), now().into()];
        if table.execute(&delete, &values).await? > 0 {
            return Ok(Discard::Removed);
        }
        let kept = table.query::<1>(&format!("SELECT id {unpublished}"), &values[..1]).await?;
        Ok(if kept.is_empty() { Discard::NotFound } else { Discard::Claimed })
    }

    async fn purge_published(&self, older_than: Duration) -> Result<u64> {
        // `created_at` limits the range of the index.
        let is_old = "state = 'published' AND created_at <= ? AND published_at <= ?";
        let limit = encoding::ago(older_than);
        self.table.purge(is_old, &[limit.into(), limit.into()]).await
    }

    fn signal(&self) -> Option<OutboxSignal> {
        Some(self.signal.clone())
    }
}

impl<C: Connection> PortableOutbox<C> {
    async fn candidates(&self, request: ClaimRequest) -> Result<Candidates> {
        let table = &self.table;
        let sql = format!(
            "SELECT id, body_length, created_at, available_at FROM {table} \
             WHERE {IS_DUE} AND available_at <= ?"
        );
        let rows = table.first(request.limit(), &sql, &[now().into(), now().into()]).await?;
        let mut is_all = rows.len() < request.limit();
        let (mut ids, mut ages) = (Vec::new(), BTreeMap::new());
        let mut bytes = 0;
        for [id, length, created_at, available_at] in rows {
            bytes += to_number::<u64>(&length)?;
            if bytes > request.bytes && !ids.is_empty() {
                is_all = false;
                break;
            }
            let is_untouched = available_at == created_at;
            let longest = if is_untouched { self.caught_up.longest_wait() } else { Duration::MAX };
            ages.insert(id.clone(), age(&created_at)?.min(longest));
            ids.push(id);
        }
        Ok(Candidates { ids, ages, is_all })
    }

    async fn update_held(
        &self,
        claims: &[RecordClaim],
        assignments: &str,
        time: i64,
    ) -> Result<()> {
        let sql = format!("UPDATE {} SET {assignments} WHERE token = ?", self.table);
        for claims in claims.chunk_by(|a, b| a.token() == b.token()) {
            let values = [time.into(), claims[0].token().into()];
            self.table.execute_on(&ids_of(claims), &sql, &values).await?;
        }
        Ok(())
    }

    async fn retry_stuck(&self, ids: &[String]) -> Result<u64> {
        let sql = format!(
            "UPDATE {} SET state = 'pending', attempts = 0, available_at = ? WHERE {IS_STUCK}",
            self.table
        );
        let retried = self.table.execute_on(ids, &sql, &[now().into()]).await?;
        self.signal.wake();
        Ok(retried)
    }

    async fn creation_times(
        &self,
        limit: u64,
        condition: &str,
        values: &[Value],
    ) -> Result<Vec<String>> {
        let sql = format!("SELECT created_at FROM {} WHERE {condition}", self.table);
        let limit = limit.try_into().unwrap_or(usize::MAX);
        Ok(self.table.first::<1>(limit, &sql, values).await?.into_flattened())
    }
}

fn claimed_record(row: [String; 9], token: &str) -> Result<ClaimedRecord> {
    let [id, exchange, routing_key, content_type, created_at, attempts, length, headers, body] =
        row;
    let id = to_string(&id);
    let claim = RecordClaim::new(&id, token);
    let content = if body.len() == to_number::<usize>(&length)? {
        OutboxRecord::from_stored(StoredRecord {
            id,
            exchange_name: to_string(&exchange),
            routing_key: to_string(&routing_key),
            content_type: to_string(&content_type),
            headers: to_string(&headers),
            body: encoding::to_bytes(&body),
            created_at: to_time(&created_at)?,
        })
    } else {
        let read = body.len();
        let text = format!("cannot read outbox record {id}: its body has {read} of {length} bytes");
        Err(Error::new(ErrorKind::Decode, text))
    };
    Ok(ClaimedRecord::new(claim, to_number(&attempts)?, content))
}

fn ids_of(claims: &[RecordClaim]) -> Vec<String> {
    claims.iter().map(|claim| encoding::key(claim.id())).collect()
}

fn age(created_at: &str) -> Result<Duration> {
    Ok(to_time(created_at)?.elapsed().unwrap_or_default())
}

fn unordered() -> Error {
    let text = "cannot relay in order: a portable outbox supports only `RelayOrder::Relaxed`";
    Error::new(ErrorKind::Unsupported, text)
}
