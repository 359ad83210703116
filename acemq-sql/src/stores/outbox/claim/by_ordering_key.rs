//! Chooses records by the ordering key in their headers, which no index covers.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
};

use acemq::outbox::ClaimRequest;

use super::choice::{Choice, MIN_PAGE_ROWS, Sequence};
use crate::{
    connection::{rows::RowRef, session::Session},
    database::SqlDatabase,
    sql::{
        outbox::{OutboxSql, rows::KeyedColumns},
        statement::Statement,
    },
    stores::outbox::row::ordering_key,
};

/// The records of one key are published one by one, so this bounds the round trips of a batch.
const MAX_PER_KEY: usize = 100;
/// How many more blocked keys each further scan leaves out in SQL.
const EXCLUDED_PER_SCAN: usize = 100;
/// How many times more rows each further scan may read.
const GROWTH: usize = 4;

/// Chooses the oldest free rows that have no unavailable row of the same key before them. The rows
/// that are leased under `token` block nothing.
///
/// A scan that is filled by blocked rows is repeated from the start, and only the last one counts.
pub(super) async fn choose<DB: SqlDatabase>(
    session: &mut Session<DB>,
    sql: &OutboxSql,
    request: ClaimRequest,
    token: &str,
    missed: &HashSet<String>,
) -> sqlx::Result<Vec<Choice>> {
    let mut excluded = Vec::new();
    let mut rows = request.limit().saturating_add(MIN_PAGE_ROWS);
    loop {
        let sql = if excluded.is_empty() { &sql.with_headers } else { &sql.without_keys };
        let statement = Statement::new(sql).inlined().list(excluded.clone());
        let statement = statement.text(token).limit(rows);
        let visit =
            |scan: &mut Scan, row| scan.visit(RowRef::<DB>::Sqlx(&row), request.limit(), missed);
        let scan = session.fold(statement, || Scan::without(&excluded), visit).await?;
        if scan.is_full || scan.rows < rows {
            return Ok(scan.chosen);
        }
        excluded.extend(scan.keys_to_exclude());
        rows = rows.saturating_mul(GROWTH);
    }
}

/// A pass over the unpublished rows of one snapshot, oldest first.
#[derive(Default)]
struct Scan {
    rows: usize,
    keys: HashMap<String, KeyRows>,
    chosen: Vec<Choice>,
    is_full: bool,
}

#[derive(Default)]
struct KeyRows {
    chosen: usize,
    /// The key's first unavailable row, and all after it.
    blocked: usize,
}

impl Scan {
    /// The keys stay blocked here too, in case SQL does not recognize one in every row.
    fn without(keys: &[String]) -> Self {
        let blocked = |key: &String| (key.clone(), KeyRows { chosen: 0, blocked: 1 });
        Self { keys: keys.iter().map(blocked).collect(), ..Self::default() }
    }

    fn visit<DB: SqlDatabase>(
        &mut self,
        row: RowRef<'_, DB>,
        limit: usize,
        missed: &HashSet<String>,
    ) {
        self.rows += 1;
        self.is_full |= self.chosen.len() == limit;
        if self.is_full {
            return;
        }
        let id = row.text(KeyedColumns::id).unwrap_or_default();
        let key = row.text(KeyedColumns::headers).and_then(|headers| ordering_key(&headers));
        let of_key = match &key {
            Some(key) => self.keys.entry(key.clone()).or_default(),
            None => &mut KeyRows::default(),
        };
        let is_free = row.flag(KeyedColumns::is_free) && !missed.contains(&id);
        if of_key.blocked > 0 || !is_free {
            of_key.blocked += 1;
        } else if of_key.chosen == MAX_PER_KEY {
            self.is_full = true;
        } else {
            of_key.chosen += 1;
            let sequence = key.map(Sequence::OrderingKey);
            self.chosen.push(Choice { id, sequence, size: row.count(KeyedColumns::size) });
        }
    }

    /// The keys with the most blocked rows and no chosen one. SQL may compare a key in its JSON
    /// form, so one that JSON escapes could match another key.
    fn keys_to_exclude(self) -> impl Iterator<Item = String> {
        let is_plain = |key: &str| !key.contains(|c: char| c == '\\' || c.is_control());
        let mut keys: Vec<_> =
            self.keys.into_iter().filter(|(key, rows)| rows.chosen == 0 && is_plain(key)).collect();
        keys.sort_unstable_by_key(|(_, rows)| Reverse(rows.blocked));
        keys.into_iter().map(|(key, _)| key).take(EXCLUDED_PER_SCAN)
    }
}
