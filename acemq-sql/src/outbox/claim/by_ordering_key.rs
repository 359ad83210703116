//! Selects records by the ordering key in their headers, which no index covers.

use std::collections::HashMap;

use acemq::ClaimRequest;
use serde_json::Value;

use super::limits::{MIN_PAGE_ROWS, size, sql_limit, within_byte_limit};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    outbox::sql::OutboxSql,
    session::Session,
    statement::Statement,
};

const HEADER: &str = "x-acemq-ordering-key";

/// The records of one key are published one by one, so this bounds the round trips of a batch.
const MAX_PER_KEY: usize = 100;

/// The progress of a scan for one key.
enum Key {
    Chosen(usize),
    Blocked,
}

/// Selects the oldest free rows that have no unavailable row of the same key before them.
pub(super) async fn next_ids<DB: SqlDatabase>(
    session: &mut Session<DB>,
    sql: &OutboxSql,
    request: ClaimRequest,
) -> sqlx::Result<Vec<String>> {
    let text = |row: &DB::Row, column| DialectOf::<DB>::text(row, column).unwrap_or_default();
    let page = request.limit().max(MIN_PAGE_ROWS);
    let page_of = |sql| Statement::new(sql).inlined().integer(sql_limit(page));
    let (mut chosen, mut keys) = (Vec::new(), HashMap::new());

    let mut rows = session.fetch(page_of(&sql.with_headers)).await?;
    let started = rows.first().map(|row| text(row, 5)).unwrap_or_default();
    'scan: loop {
        for row in &rows {
            if chosen.len() == request.limit() {
                break 'scan;
            }
            let is_free = DialectOf::<DB>::integer(row, 1) == Some(1);
            let key = ordering_key(&text(row, 3));
            match key.map(|key| keys.entry(key).or_insert(Key::Chosen(0))) {
                Some(Key::Blocked) => continue,
                Some(key) if !is_free => *key = Key::Blocked,
                Some(Key::Chosen(MAX_PER_KEY)) => break 'scan,
                Some(Key::Chosen(count)) => *count += 1,
                None => {}
            }
            if is_free {
                chosen.push((text(row, 0), size::<DB>(row, 2)));
            }
        }
        let has_more = rows.len() == page && chosen.len() < request.limit();
        let Some(last) = rows.last().filter(|_| has_more) else { break };
        let Some(time) = DialectOf::<DB>::text(last, 4) else { break };
        let next = page_of(&sql.with_headers_after).text(time).text(text(last, 0));
        rows = session.fetch(next.text(started.as_str())).await?;
    }
    Ok(within_byte_limit(chosen.into_iter(), request))
}

fn ordering_key(headers: &str) -> Option<String> {
    let headers: Value = serde_json::from_str(headers).ok()?;
    headers.get(HEADER)?.as_str().map(str::to_owned)
}
