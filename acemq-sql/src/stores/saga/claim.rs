//! Claims due instances, and during a backlog continues where the last claim ended.
//!
//! Every write leaves a dead entry at the start of the index of due times. Behind an old snapshot,
//! the database cannot remove those, and a claim from the start reads them all.
//!
//! An instance can appear behind the cursor, because it was uncommitted or locked. So a cursor lasts
//! only while claims are full, and for at most [`CURSOR_LIFETIME`].

use std::{
    collections::HashMap,
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;

#[cfg(feature = "_postgres")]
use crate::sql::saga::ClaimedColumns;
use crate::{
    connection::{rows::Rows, session::Session},
    database::{DialectOf, SqlDatabase},
    sql::{
        saga::{DueColumns, SagaSql},
        statement::{ClaimQuery, Parameters as _, Statement},
        time::micros,
    },
};

/// A worker's default poll interval.
const CURSOR_LIFETIME: Duration = Duration::from_secs(1);

/// By saga and fingerprint. A claim takes its cursor out, so a failed or dropped one leaves none.
#[derive(Default)]
pub(super) struct Cursors(Mutex<HashMap<(String, String), Cursor>>);

struct Cursor {
    /// Inclusive, because instances can have the same due time.
    due_at: SystemTime,
    expires_at: Instant,
}

pub(super) struct DueClaim<'a> {
    pub(super) saga: &'a str,
    pub(super) steps: &'a str,
    pub(super) limit: usize,
    pub(super) token: &'a str,
    pub(super) lease: Duration,
}

impl DueClaim<'_> {
    /// Leases and returns the instances.
    pub(super) async fn run<DB: SqlDatabase>(
        &self,
        session: &mut Session<DB>,
        sql: &SagaSql,
        cursors: &Cursors,
    ) -> sqlx::Result<Rows<DB>> {
        let key = (self.saga.to_owned(), self.steps.to_owned());
        let mut cursor =
            cursors.0.lock().remove(&key).filter(|last| last.expires_at > Instant::now());
        let from = cursor.as_ref().map(|cursor| cursor.due_at);
        let (mut rows, mut end) = self.run_from(from, session, sql).await?;
        if rows.is_empty() && cursor.take().is_some() {
            (rows, end) = self.run_from(None, session, sql).await?;
        }
        if let Some(due_at) = end {
            let expires_at =
                cursor.map_or_else(|| Instant::now() + CURSOR_LIFETIME, |last| last.expires_at);
            cursors.0.lock().insert(key, Cursor { due_at, expires_at });
        }
        Ok(rows)
    }

    /// Also returns the latest due time, if the claim has filled its limit.
    async fn run_from<DB: SqlDatabase>(
        &self,
        from: Option<SystemTime>,
        session: &mut Session<DB>,
        sql: &SagaSql,
    ) -> sqlx::Result<(Rows<DB>, Option<SystemTime>)> {
        let Self { saga, steps, limit, token, lease } = *self;
        let due = |sql| {
            let due = Statement::new(sql).inlined().text(saga).text(steps).limit(limit);
            let due = due.text(token).integer(micros(lease));
            match from {
                Some(from) => due.text(DialectOf::<DB>::time(from)),
                None => due,
            }
        };
        let end_of = |rows: &Rows<DB>, column| {
            let is_full = rows.iter().count() == limit;
            rows.iter().filter_map(|row| row.time(column)).max().filter(|_| is_full)
        };
        let query = if from.is_some() { &sql.claim_due_from } else { &sql.claim_due };
        match query {
            #[cfg(feature = "_postgres")]
            ClaimQuery::AtOnce(claim) => {
                let rows = session.fetch(due(claim)).await?;
                let end = end_of(&rows, ClaimedColumns::was_due_at);
                Ok((rows, end))
            }
            ClaimQuery::Picked(pick) => {
                let picked = session.fetch(due(pick)).await?;
                if picked.is_empty() {
                    return Ok((picked, None));
                }
                let keys = picked.iter().filter_map(|row| row.text(DueColumns::key)).collect();
                let take = Statement::new(&sql.take).inlined().list(keys);
                let take = take.text(token).integer(micros(lease)).text(steps);
                Ok((session.fetch(take).await?, end_of(&picked, DueColumns::due_at)))
            }
        }
    }
}
