//! The statements of a shared rate limit, which is one row of the idempotency table.
//!
//! Its `expires_at` is the earliest next start, which PostgreSQL's statements may round up. The row
//! expires only when it has stopped limiting anything, so the purge of any AceMQ release may delete it.

use std::sync::Arc;

use crate::sql::layout::Layout;

/// Precedes a limit's name in `message_id`.
pub(crate) const KEY_PREFIX: &str = "acemq.rate-limit/";

/// Whether a row is a message's key, and not a rate limit.
pub(crate) const IS_KEY: &str = "state <> 'LIMIT'";

/// Durations are in microseconds, and `$1` is the key.
#[derive(Debug)]
pub struct RateLimitSql {
    /// `$2` interval, `$3` the longest wait. Returns the wait, or no row if that is too long.
    pub(crate) reserve: Arc<str>,
    /// `$2` delay.
    pub(crate) delay: Arc<str>,
}

/// The start of an upsert of the limit `$1`, whose next start is `next`.
pub(crate) fn insert(table: &str, now: &str, next: &str) -> String {
    format!(
        "INSERT INTO {table} (message_id, state, recorded_at, expires_at) \
         VALUES ($1, 'LIMIT', {now}, {next})"
    )
}

/// Whether the table's times keep microseconds. Rounding would shorten an interval, even to zero.
pub(crate) fn is_precise(layout: &Layout) -> bool {
    let columns = ["recorded_at", "expires_at"].into_iter();
    columns.filter_map(|name| layout.column(name)?.precision).all(|digits| digits >= 6)
}
