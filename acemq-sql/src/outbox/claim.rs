//! Claims records in the requested order.
//!
//! An ordered claim selects candidates up to the first unavailable row, then locks them by id. If
//! another relay wins any of them, the rest are released, because a missing row may precede them.

mod by_ordering_key;
#[cfg(feature = "postgres")]
mod cursor;
mod limits;

use std::{collections::HashSet, time::Duration};

use acemq::{
    ClaimRequest, ClaimedRecord, Error, ErrorKind, OutboxStore, RecordClaim, RelayOrder, Result,
};
use parking_lot::Mutex;

pub(super) use self::by_ordering_key::LastScan;
#[cfg(feature = "postgres")]
pub(super) use self::cursor::Cursor;
use self::limits::{MIN_PAGE_ROWS, size, sql_limit, within_byte_limit};
use super::{SqlOutbox, row::in_order, sql::OutboxSql, variant::Lease};
use crate::{
    database::{Claim, Dialect, DialectOf, SqlDatabase},
    failure::failed_needing,
    session::Session,
    statement::Statement,
    time::micros,
};

/// Bounds the retries of a claim whose rows were all taken by other relays.
const MAX_ATTEMPTS: usize = 10;
/// While other keys wait, one key gets at most the claim's size divided by this.
const KEY_SHARE_DIVISOR: usize = 10;

/// An exchange and a routing key.
type Key = (String, String);

/// The round-robin cursor: the next claim scans from after this key.
#[derive(Debug, Default)]
pub(super) struct LastKey(Mutex<Option<Key>>);

impl LastKey {
    fn get(&self) -> Option<Key> {
        self.0.lock().clone()
    }

    fn set(&self, key: Option<Key>) {
        *self.0.lock() = key;
    }
}

/// An unpublished row, before it is claimed.
struct Candidate {
    id: String,
    key: Key,
    is_free: bool,
    size: u64,
}

impl<DB: SqlDatabase> SqlOutbox<DB> {
    pub(super) async fn claim_in(&self, request: ClaimRequest) -> Result<Vec<ClaimedRecord>> {
        let (mut session, sql) = self.table.prepared("claim records").await?;
        let context = || self.table.context("claim records");
        let failed = || failed_needing("SELECT and UPDATE", context);
        self.warned.call_once(|| {
            for warning in sql.warnings(Some(request.order)) {
                tracing::warn!(table = %self.table.table(), "{warning}");
            }
        });
        self.local_leases.prune();
        // An ordered relay holds the leader lock itself.
        if sql.variant.lease == Lease::None && request.order == RelayOrder::Relaxed {
            // A pool may have one connection, and the lock may need it.
            session = Session::new(self.table.pool());
            if !self.is_only_relay().await? {
                return Ok(Vec::new());
            }
        }
        let ids = match request.order {
            RelayOrder::Relaxed => {
                return self.claim_any(&mut session, &sql, request).await.map_err(failed());
            }
            RelayOrder::PerKey => self.next_by_key(&mut session, &sql, request).await,
            RelayOrder::Strict => self.next_by_age(&mut session, &sql, request).await,
            RelayOrder::PerOrderingKey => {
                if let Some(fault) = sql.ordering_key_fault() {
                    return Err(Error::new(
                        ErrorKind::Unsupported,
                        format!("{}: {fault}", context()),
                    ));
                }
                self.last_scan.next_ids(&mut session, &sql, request).await
            }
            other => {
                let fault = format!("{}: order {other:?} is not supported", context());
                return Err(Error::new(ErrorKind::Unsupported, fault));
            }
        };
        let ids = ids.map_err(failed())?;
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let chosen = ids.len();
        let taken = self.take(&mut session, &sql, ids, request).await.map_err(failed())?;
        if taken.len() < chosen {
            drop(session);
            let claims: Vec<RecordClaim> = taken.iter().map(|one| one.claim().clone()).collect();
            self.give_back(&claims).await?;
            return Ok(Vec::new());
        }
        Ok(taken)
    }

    /// Returns whether this store holds the leader lock, acquiring it if possible.
    async fn is_only_relay(&self) -> Result<bool> {
        // A concurrent claim is checking the lock.
        let Ok(mut lock) = self.lock.try_lock() else { return Ok(false) };
        if lock.as_ref().is_none_or(|lock| lock.is_lost()) {
            *lock = self.lead(Duration::ZERO).await?;
        }
        Ok(lock.is_some())
    }

    async fn claim_any(
        &self,
        session: &mut Session<DB>,
        sql: &OutboxSql,
        request: ClaimRequest,
    ) -> sqlx::Result<Vec<ClaimedRecord>> {
        let limit = sql_limit(request.limit().saturating_add(self.local_leases.prune()));
        match &sql.claim {
            #[cfg(feature = "postgres")]
            Claim::AtOnce(from_start) => {
                let token = self.name.token();
                let claim = |sql| {
                    Statement::new(sql)
                        .inlined()
                        .integer(limit)
                        .text(token.as_str())
                        .integer(micros(request.lease))
                        .integer(i64::try_from(request.bytes).unwrap_or(i64::MAX))
                };
                let within = sql.claim_within.as_ref().filter(|_| request.is_continuation());
                let rows = self.cursor.fetch(session, claim(from_start), within.map(claim)).await?;
                Ok(in_order::<DB>(sql, &rows, &token))
            }
            Claim::Picked(pick) => {
                for _ in 0..MAX_ATTEMPTS {
                    let pick = Statement::new(pick).inlined().integer(limit);
                    let rows = session.fetch(pick).await?;
                    let id = |row: &DB::Row| DialectOf::<DB>::text(row, 0).unwrap_or_default();
                    let picked = rows.iter().map(|row| (id(row), size::<DB>(row, 1)));
                    let picked = picked.filter(|(id, _)| !self.local_leases.holds(id));
                    let ids = within_byte_limit(picked.take(request.limit()), request);
                    if ids.is_empty() {
                        break;
                    }
                    let taken = self.take(session, sql, ids, request).await?;
                    if !taken.is_empty() {
                        return Ok(taken);
                    }
                }
                Ok(Vec::new())
            }
        }
    }

    /// Leases those of the rows that are still free.
    async fn take(
        &self,
        session: &mut Session<DB>,
        sql: &OutboxSql,
        ids: Vec<String>,
        request: ClaimRequest,
    ) -> sqlx::Result<Vec<ClaimedRecord>> {
        let token = self.name.token();
        let take = Statement::new(&sql.take).inlined().list(ids);
        let rows = session.fetch(take.text(token.as_str()).integer(micros(request.lease))).await?;
        let mut records = in_order::<DB>(sql, &rows, &token);
        if sql.variant.lease == Lease::None {
            self.local_leases.take(&mut records, request.lease);
        }
        Ok(records)
    }

    /// Selects the oldest rows of each key, up to its first unavailable row. Each page starts after
    /// the previous page's last key, so the backlog of a blocked key is never scanned.
    async fn next_by_key(
        &self,
        session: &mut Session<DB>,
        sql: &OutboxSql,
        request: ClaimRequest,
    ) -> sqlx::Result<Vec<String>> {
        let page = request.records.max(MIN_PAGE_ROWS);
        let share = (request.records / KEY_SHARE_DIVISOR).max(1);
        let start = self.last_key.get();
        let (mut chosen, mut spare, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
        let (mut after, mut may_wrap) = (start.clone(), start.is_some());
        let mut is_done = false;
        while !is_done && chosen.len() < request.records {
            let scan = match &after {
                None => Statement::new(&sql.by_key).inlined().integer(sql_limit(page)),
                Some((exchange, routing_key)) => Statement::new(&sql.after_key)
                    .inlined()
                    .integer(sql_limit(page))
                    .text(exchange.as_str())
                    .text(routing_key.as_str()),
            };
            let rows = self.candidates(session, scan).await?;
            after = rows.last().map(|row| row.key.clone());
            for rows in rows.chunk_by(|one, next| one.key == next.key) {
                let Some(first) = rows.first() else { continue };
                // The batch is full, or the scan has wrapped around.
                is_done = chosen.len() == request.records || !seen.insert(first.key.clone());
                if is_done {
                    break;
                }
                self.last_key.set(Some(first.key.clone()));
                let free = || rows.iter().take_while(|row| row.is_free).map(id_and_size);
                chosen.extend(free().take(share.min(request.records - chosen.len())));
                spare.extend(free().skip(share));
            }
            if rows.len() < page {
                (after, is_done, may_wrap) = (None, is_done || !may_wrap, false);
            }
        }
        // If there is room left, keys may exceed their share.
        chosen.extend(spare);
        chosen.truncate(request.records);
        Ok(within_byte_limit(chosen.into_iter(), request))
    }

    /// The oldest rows, up to the first that is not free.
    async fn next_by_age(
        &self,
        session: &mut Session<DB>,
        sql: &OutboxSql,
        request: ClaimRequest,
    ) -> sqlx::Result<Vec<String>> {
        let scan = Statement::new(&sql.by_age).inlined().integer(sql_limit(request.records));
        let rows = self.candidates(session, scan).await?;
        Ok(within_byte_limit(rows.iter().take_while(|row| row.is_free).map(id_and_size), request))
    }

    async fn candidates(
        &self,
        session: &mut Session<DB>,
        scan: Statement,
    ) -> sqlx::Result<Vec<Candidate>> {
        let text = |row: &DB::Row, column| DialectOf::<DB>::text(row, column).unwrap_or_default();
        let rows = session.fetch(scan).await?;
        let candidate = |row: &DB::Row| {
            let id = text(row, 0);
            let is_free =
                DialectOf::<DB>::integer(row, 3) == Some(1) && !self.local_leases.holds(&id);
            Candidate { id, key: (text(row, 1), text(row, 2)), is_free, size: size::<DB>(row, 4) }
        };
        Ok(rows.iter().map(candidate).collect())
    }
}

fn id_and_size(row: &Candidate) -> (String, u64) {
    (row.id.clone(), row.size)
}
