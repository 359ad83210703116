//! The query behind a relay's gauges. Its cost does not grow with the table.

use std::time::Duration;

use acemq::{Result, outbox::OutboxSample};

use super::{SqlOutbox, sql::OutboxSyntax, terms::Terms};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    failure::failed_needing,
    statement::Statement,
};

/// See [`OutboxSql::sample`](super::sql::OutboxSql::sample).
pub(super) fn statement<S: OutboxSyntax>(
    syntax: &S,
    terms: &Terms,
    max_attempts: u32,
    has_millis: bool,
) -> String {
    let Terms { unpublished, horizon, .. } = terms;
    // Both scans use the index of all unpublished rows. On the partial index of those with attempts
    // left, PostgreSQL would read past the horizon.
    let first_rows = |columns: &str, range: &str| {
        let (t, order) = (syntax.table(), terms.oldest_first.trim_end_matches(", id"));
        format!("(SELECT {columns} FROM {t} WHERE {unpublished}{range} {order} LIMIT $1)")
    };
    let has_attempts = format!("attempts < {max_attempts}");
    let oldest = |condition: &str| format!("min(CASE WHEN {condition} THEN created_at END)");
    let age = match has_millis {
        true => syntax.age_of_millis(&oldest(&has_attempts)),
        false => {
            syntax.age(&oldest(&format!("{has_attempts} AND {}", syntax.is_finite("created_at"))))
        }
    };
    let scheduled = match &terms.past_horizon {
        Some(range) => {
            format!("(SELECT count(*) FROM {} AS later)", first_rows("created_at", range))
        }
        None => syntax.integer("0"),
    };
    format!(
        "{}{}SELECT count(CASE WHEN {has_attempts} THEN 1 END), {age}, \
         count(CASE WHEN attempts >= {max_attempts} THEN 1 END), {scheduled} FROM {} AS head",
        syntax.prelude(),
        S::SCAN,
        first_rows("attempts, created_at", horizon)
    )
}

impl<DB: SqlDatabase> SqlOutbox<DB> {
    pub(super) async fn sample_rows(&self, limit: u64) -> Result<OutboxSample> {
        let operation = "sample the records";
        let (mut session, sql) = self.table.prepared(operation).await?;
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let rows = session.fetch(Statement::new(&sql.sample).inlined().integer(limit)).await;
        let rows = rows.map_err(failed_needing("SELECT", || self.table.context(operation)))?;
        // The age is negative if the writer's clock was ahead of the database's.
        let number = |column| {
            let number = DialectOf::<DB>::integer(rows.first()?, column)?;
            Some(number.max(0).unsigned_abs())
        };
        let mut sample = OutboxSample::default();
        sample.backlog = number(0).unwrap_or_default();
        sample.oldest = number(1).map(Duration::from_micros);
        sample.stuck = number(2).unwrap_or_default();
        sample.scheduled = number(3).unwrap_or_default();
        Ok(sample)
    }
}
