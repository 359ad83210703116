//! Shared rate limits. `scripts/check-rollback` also builds this file against the previous release, so
//! it can use only that API.

use std::time::Duration;

use acemq::{ErrorKind, consume::RateLimit};
use acemq_sql::{SqlDatabase, SqlIdempotency};
use anyhow::{Result, ensure};
use sqlx::Pool;

use crate::{
    DEADLINE,
    service::{DECADES, KEYS},
};

fn inbox<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<SqlIdempotency<DB>> {
    Ok(SqlIdempotency::new(pool.clone()).table("limits_inbox")?)
}

/// A limit that is paused, one whose next start is decades away, and an idle one. The second's name is
/// stored as a hash.
fn limits<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<[RateLimit; 3]> {
    let inbox = inbox(pool)?;
    let share =
        |limit: RateLimit, name: &str| limit.shared(inbox.clone(), format!("{prefix}{name}"));
    Ok([
        share(RateLimit::per_second(50), KEYS[0]),
        share(RateLimit::new(1, DECADES), &"tenant/".repeat(40)),
        share(RateLimit::per_second(50), "idle"),
    ])
}

/// Leaves the rows of limits whose names begin with `prefix`.
pub(crate) async fn leave<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    inbox(pool)?.create_table_if_absent().await?;
    let [paused, used, idle] = limits(pool, prefix)?;
    paused.pause(DECADES).await?;
    used.acquire_within(DEADLINE).await?;
    Ok(idle.acquire_within(DEADLINE).await?)
}

pub(crate) async fn finish<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    let [paused, used, idle] = limits(pool, prefix)?;
    for limit in [paused, used] {
        let refused = limit.acquire_within(Duration::ZERO).await;
        ensure!(refused.is_err_and(|error| error.kind() == ErrorKind::Timeout), "{limit:?}");
        let wait = limit.wait_time().await?;
        ensure!((DECADES / 2..=DECADES).contains(&wait), "{limit:?} starts in {wait:?}");
    }
    Ok(idle.acquire_within(DEADLINE).await?)
}
