//! The limits of a claim and of its scan.

use std::time::Duration;

use acemq::ClaimRequest;

use crate::database::{Dialect, DialectOf, SqlDatabase};

/// The minimum page size of a scan that may skip rows.
pub(super) const MIN_PAGE_ROWS: usize = 250;

/// How long claims may skip earlier rows, which include retries, expired leases and late commits.
pub(super) const MAX_SCAN_AGE: Duration = Duration::from_secs(1);

/// The ids of the leading rows that fit the byte limit. Always includes the first row.
pub(super) fn within_byte_limit(
    rows: impl Iterator<Item = (String, u64)>,
    request: ClaimRequest,
) -> Vec<String> {
    let mut bytes = 0_u64;
    let mut ids = Vec::new();
    for (id, size) in rows {
        bytes = bytes.saturating_add(size);
        if bytes > request.bytes && !ids.is_empty() {
            break;
        }
        ids.push(id);
    }
    ids
}

pub(super) fn size<DB: SqlDatabase>(row: &DB::Row, column: usize) -> u64 {
    DialectOf::<DB>::integer(row, column).unwrap_or_default().unsigned_abs()
}

pub(super) fn sql_limit(rows: usize) -> i64 {
    i64::try_from(rows).unwrap_or(i64::MAX)
}
