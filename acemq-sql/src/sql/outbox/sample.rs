//! The query behind a relay's gauges. Its cost does not grow with the table.

use super::{rows::SampleColumns, terms::Terms};
use crate::sql::syntax::Syntax;

/// See [`OutboxSql::sample`](super::OutboxSql::sample).
pub(super) fn statement<S: Syntax>(
    syntax: &S,
    terms: &Terms,
    max_attempts: u32,
    has_millis: bool,
) -> String {
    let Terms { unpublished, horizon, scheduled, by_time, .. } = terms;
    // Both scans use the index of all unpublished rows. On the partial index of those with attempts
    // left, PostgreSQL would read past the horizon.
    let first_rows = |columns: &str, range: &str| {
        let t = syntax.table();
        format!("(SELECT {columns} FROM {t} WHERE {unpublished}{range} {by_time} LIMIT $1)")
    };
    let has_attempts = format!("attempts < {max_attempts} AND is_scheduled = 0");
    let oldest = |condition: &str| format!("min(CASE WHEN {condition} THEN created_at END)");
    let age = match has_millis {
        true => syntax.age_of_millis(&oldest(&has_attempts)),
        false => {
            syntax.age(&oldest(&format!("{has_attempts} AND {}", syntax.is_finite("created_at"))))
        }
    };
    let later = match &terms.past_horizon {
        Some(range) => {
            let later = first_rows("created_at", range);
            format!(
                "count(CASE WHEN is_scheduled = 1 THEN 1 END) + (SELECT count(*) FROM {later} AS later)"
            )
        }
        None => syntax.integer("0"),
    };
    let columns = SampleColumns {
        backlog: &format!("count(CASE WHEN {has_attempts} THEN 1 END)"),
        oldest: &age,
        stuck: &format!("count(CASE WHEN attempts >= {max_attempts} THEN 1 END)"),
        scheduled: &later,
    };
    let is_scheduled = syntax.flag(scheduled);
    let head =
        first_rows(&format!("attempts, created_at, {is_scheduled} AS is_scheduled"), horizon);
    format!("{}{}SELECT {columns} FROM {head} AS head", syntax.prelude(), S::SCAN)
}
