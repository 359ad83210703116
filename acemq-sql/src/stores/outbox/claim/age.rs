//! The age of claimed records, which the relay deducts from their expiration.

use acemq::outbox::{OutboxRecord, store::ClaimedRecord};

use crate::{
    connection::session::Session,
    database::SqlDatabase,
    sql::{
        outbox::{EXPIRATION, OutboxSql},
        statement::Statement,
    },
};

/// Adds the ages by the database's clock, because the relay's may differ from it. That takes a round
/// trip, so it does nothing unless a record has an expiration.
pub(super) async fn with_ages<DB: SqlDatabase>(
    session: &mut Session<DB>,
    sql: &OutboxSql,
    records: Vec<ClaimedRecord>,
) -> sqlx::Result<Vec<ClaimedRecord>> {
    let expires = |content: &OutboxRecord| content.headers().contains_key(EXPIRATION);
    if !records.iter().any(|record| record.content().is_ok_and(expires)) {
        return Ok(records);
    }
    let now = session.fetch(Statement::new(&sql.timers.now).inlined()).await?.time();
    let with_age = |record: ClaimedRecord| {
        let times = now.zip(record.content().ok().map(OutboxRecord::created_at));
        let age = times.and_then(|(now, created_at)| now.duration_since(created_at).ok());
        record.with_age(age.unwrap_or_default())
    };
    Ok(records.into_iter().map(with_age).collect())
}
