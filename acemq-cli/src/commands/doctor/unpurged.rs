//! Checks for tables that nothing purges.

use std::time::Duration;

use acemq::{ErrorKind, Result};
use acemq_sql::{
    SqlDatabase, SqlOutbox,
    search::{self, SagaSearch},
};
use sqlx::Pool;

use super::{
    finding::{Finding, Status},
    table::Table,
};
use crate::{
    output::{counted, elapsed},
    store::without_ddl,
};

/// Far beyond a usual retention, so that only a table that nothing purges has such rows.
const UNPURGED: Duration = Duration::from_secs(90 * 24 * 60 * 60);
/// How many old rows are counted: each is read for it.
const COUNTED: u64 = 1_000;

pub(super) async fn records(
    outbox: &SqlOutbox<impl SqlDatabase>,
    table: &str,
) -> Result<Option<Finding>> {
    let old = outbox.published_count_up_to(UNPURGED, COUNTED as usize).await?;
    Ok(warning("outbox", table, old, "record", "published"))
}

pub(super) async fn sagas(queries: &dyn SagaSearch, table: &str) -> Option<Finding> {
    match queries.purgeable(UNPURGED, COUNTED).await {
        Ok(old) => warning("sagas", table, old, "instance", "finished"),
        Err(error) => Some(Finding::failed("sagas", error).about(table)),
    }
}

/// A failure is no problem: the table may be another library's, or closed to a monitoring user.
pub(super) async fn keys(
    pool: &Pool<impl SqlDatabase>,
    table: &Table<'_>,
    timeout: Duration,
) -> Option<Finding> {
    let count =
        async { search::inbox(pool, table.name, timeout)?.purgeable(UNPURGED, COUNTED).await };
    match count.await {
        Ok(old) => warning("inbox", table.name, old, "key", "expired"),
        Err(error) if error.kind() == ErrorKind::NotFound && !table.is_named => None,
        Err(error) => Some(Status::Unknown.of("inbox", without_ddl(&error)).about(table.name)),
    }
}

fn warning(check: &'static str, table: &str, old: u64, noun: &str, ended: &str) -> Option<Finding> {
    let rows = counted(old, noun);
    let or_more = if old == COUNTED { " or more" } else { "" };
    let text = format!("{table} holds {rows}{or_more} {ended} over {} ago", elapsed(UNPURGED));
    let advice =
        "nothing seems to purge it; start `Maintenance` for the outbox, inbox and saga tables";
    (old > 0).then(|| Status::Warning.of(check, text).about(table).count(old).advise(advice))
}
