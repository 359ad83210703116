//! Chooses records by the ordering key in their headers, which no index covers.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
};

use acemq::outbox::{ClaimRequest, store::KeyedBatch};

use super::{
    choice::{Choice, MIN_PAGE_ROWS, Sequence},
    passing::PassBudget,
};
use crate::{
    connection::{rows::RowRef, session::Session},
    database::SqlDatabase,
    sql::{
        outbox::{OutboxSql, rows::KeyedColumns},
        statement::Statement,
    },
    stores::outbox::row::ordering_key,
};

/// How many more keys each further scan leaves out in SQL.
const EXCLUDED_PER_SCAN: usize = 100;
/// How many times more rows each further scan may read.
const GROWTH: usize = 4;

/// Chooses the oldest free rows that have no unavailable row of the same key before them. The rows
/// that are leased under `token` block nothing.
///
/// A scan that is filled by blocked or busy keys is repeated from the start without them. Their rows
/// come from the scan that found them, and all others from the last, so each key has one snapshot.
pub(super) async fn choose<DB: SqlDatabase>(
    session: &mut Session<DB>,
    sql: &OutboxSql,
    request: ClaimRequest,
    token: &str,
    missed: &HashSet<String>,
    budget: &PassBudget,
) -> sqlx::Result<Vec<Choice>> {
    let mut start = Scan::new(request.limit());
    let mut rows = request.limit().saturating_add(MIN_PAGE_ROWS);
    let mut pass = None;
    loop {
        let excluded = Vec::from_iter(start.keys.keys().cloned());
        let sql = if excluded.is_empty() { &sql.with_headers } else { &sql.without_keys };
        let statement = Statement::new(sql).inlined().list(excluded).text(token).limit(rows);
        let visit = |scan: &mut Scan, row| scan.visit(RowRef::<DB>::Sqlx(&row), missed);
        let scan = session.fold(statement, || start.clone(), visit).await?;
        if scan.batch.is_full() || scan.rows < rows {
            return Ok(scan.batch.into_records());
        }
        if pass.is_none() && scan.batch.has_busy_keys() {
            pass = budget.begin();
            if pass.is_none() {
                return Ok(scan.batch.into_records());
            }
        }
        start = scan.into_next();
        rows = rows.saturating_mul(GROWTH);
    }
}

/// A pass over the unpublished rows of one snapshot, oldest first.
#[derive(Clone)]
struct Scan {
    rows: usize,
    /// At the start, the keys that SQL leaves out.
    keys: HashMap<String, KeyRows>,
    batch: KeyedBatch<Choice>,
}

#[derive(Clone, Default)]
struct KeyRows {
    chosen: usize,
    /// The key's first row that is unavailable or that the batch has refused, and all after it.
    skipped: usize,
    /// SQL may not recognize such a key in every row, so its rows are skipped here too.
    is_excluded: bool,
}

impl Scan {
    fn new(limit: usize) -> Self {
        Self { rows: 0, keys: HashMap::new(), batch: KeyedBatch::new(limit) }
    }

    fn visit<DB: SqlDatabase>(&mut self, row: RowRef<'_, DB>, missed: &HashSet<String>) {
        self.rows += 1;
        if self.batch.is_full() {
            return;
        }
        let id = row.text(KeyedColumns::id).unwrap_or_default();
        let key = row.text(KeyedColumns::headers).and_then(|headers| ordering_key(&headers));
        let of_key = match &key {
            Some(key) => self.keys.entry(key.clone()).or_default(),
            None => &mut KeyRows::default(),
        };
        let is_free = row.flag(KeyedColumns::is_free) && !missed.contains(&id);
        let is_next = is_free && of_key.skipped == 0 && !of_key.is_excluded;
        let sequence = key.map(Sequence::OrderingKey);
        let choice = Choice { id, sequence, size: row.count(KeyedColumns::size) };
        if is_next && self.batch.offer(of_key.chosen, choice) {
            of_key.chosen += 1;
        } else {
            of_key.skipped += 1;
        }
    }

    /// The start of the next scan. It also leaves out the keys with the most rows that did not help to
    /// fill the batch, and keeps the rows that it has of them.
    fn into_next(self) -> Self {
        let Self { mut keys, mut batch, .. } = self;
        let share = if batch.has_busy_keys() { batch.share() } else { usize::MAX };
        let surplus = |rows: &KeyRows| rows.skipped + rows.chosen.saturating_sub(share);
        let mut filling: Vec<_> = keys
            .iter_mut()
            .filter(|(key, rows)| !rows.is_excluded && surplus(rows) > 0 && is_plain(key))
            .map(|(_, rows)| rows)
            .collect();
        filling.sort_unstable_by_key(|rows| Reverse(surplus(rows)));
        for rows in filling.into_iter().take(EXCLUDED_PER_SCAN) {
            rows.is_excluded = true;
        }
        keys.retain(|_, rows| rows.is_excluded);
        batch.retain(|row| {
            matches!(&row.sequence, Some(Sequence::OrderingKey(key)) if keys.contains_key(key))
        });
        Self { rows: 0, keys, batch }
    }
}

/// SQL may compare a key in its JSON form, so one that JSON escapes could match another key.
fn is_plain(key: &str) -> bool {
    !key.contains(|c: char| c == '\\' || c.is_control())
}
