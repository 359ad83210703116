//! Selects records by the ordering key in their headers, which no index covers.

use std::collections::{HashMap, HashSet};

use acemq::ClaimRequest;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use super::limits::{MAX_SCAN_AGE, MIN_PAGE_ROWS, size, sql_limit};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    outbox::sql::OutboxSql,
    session::Session,
    statement::Statement,
};

const HEADER: &str = "x-acemq-ordering-key";

/// The records of one key are published one by one, so this bounds the round trips of a batch.
const MAX_PER_KEY: usize = 100;

/// The scan that a continuation resumes, and when its first claim ended.
#[derive(Debug, Default)]
pub(crate) struct LastScan(Mutex<Option<(Scan, Instant)>>);

/// A pass over the unpublished rows, oldest first. Times are in the database's own notation.
#[derive(Debug, Default)]
struct Scan {
    /// The time and id of the last row that was visited.
    after: Option<(String, String)>,
    /// The time of the first page.
    started: String,
    /// The keys of the unavailable rows so far.
    blocked: HashSet<String>,
}

impl LastScan {
    /// Selects the oldest free rows that have no unavailable row of the same key before them. A
    /// continuation is therefore not blocked by the rows that its scan has already selected.
    pub(super) async fn next_ids<DB: SqlDatabase>(
        &self,
        session: &mut Session<DB>,
        sql: &OutboxSql,
        request: ClaimRequest,
    ) -> sqlx::Result<Vec<String>> {
        let last = self.0.lock().take().filter(|(_, since)| since.elapsed() < MAX_SCAN_AGE);
        let (mut scan, since) = match (request.is_continuation(), last) {
            (false, _) => (Scan::default(), None),
            (true, Some((scan, since))) => (scan, Some(since)),
            // The batch in flight would block its keys, so the relay finishes it first.
            (true, None) => return Ok(Vec::new()),
        };
        let ids = scan.select(session, sql, request).await?;
        *self.0.lock() = scan.after.is_some().then(|| (scan, since.unwrap_or_else(Instant::now)));
        Ok(ids)
    }
}

impl Scan {
    async fn select<DB: SqlDatabase>(
        &mut self,
        session: &mut Session<DB>,
        sql: &OutboxSql,
        request: ClaimRequest,
    ) -> sqlx::Result<Vec<String>> {
        let text = |row: &DB::Row, column| DialectOf::<DB>::text(row, column).unwrap_or_default();
        let page = request.limit().max(MIN_PAGE_ROWS);
        let page_of = |sql| Statement::new(sql).inlined().integer(sql_limit(page));
        let mut batch = Selection::default();
        loop {
            let statement = match &self.after {
                None => page_of(&sql.with_headers),
                Some((time, id)) => {
                    page_of(&sql.with_headers_after).text(time).text(id).text(&self.started)
                }
            };
            let rows = session.fetch(statement).await?;
            if let (None, Some(first)) = (&self.after, rows.first()) {
                self.started = text(first, 5);
            }
            let visited = rows.iter().take_while(|row| {
                let key = ordering_key(&text(row, 3));
                if key.as_ref().is_some_and(|key| self.blocked.contains(key)) {
                    return true;
                }
                if DialectOf::<DB>::integer(row, 1) != Some(1) {
                    self.blocked.extend(key);
                    return true;
                }
                batch.add(text(row, 0), key, size::<DB>(row, 2), request)
            });
            let visited = visited.count();
            if let Some(last) = rows[..visited].last() {
                self.after = DialectOf::<DB>::text(last, 4).map(|time| (time, text(last, 0)));
            }
            if visited < page || batch.ids.len() == request.limit() || self.after.is_none() {
                return Ok(batch.ids);
            }
        }
    }
}

/// The rows of one claim.
#[derive(Default)]
struct Selection {
    ids: Vec<String>,
    bytes: u64,
    per_key: HashMap<String, usize>,
}

impl Selection {
    /// Adds a row, or returns `false` if it exceeds a limit. A large first row fits.
    fn add(&mut self, id: String, key: Option<String>, size: u64, request: ClaimRequest) -> bool {
        self.bytes = self.bytes.saturating_add(size);
        let of_key =
            key.map_or(0, |key| *self.per_key.entry(key).and_modify(|n| *n += 1).or_insert(1));
        let fits = self.ids.len() < request.limit()
            && of_key <= MAX_PER_KEY
            && (self.bytes <= request.bytes || self.ids.is_empty());
        if fits {
            self.ids.push(id);
        }
        fits
    }
}

fn ordering_key(headers: &str) -> Option<String> {
    let headers: Value = serde_json::from_str(headers).ok()?;
    headers.get(HEADER)?.as_str().map(str::to_owned)
}
