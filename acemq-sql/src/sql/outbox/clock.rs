//! The query by which an ordered relay watches the database's clock.

use std::sync::Arc;

use super::{insert::IS_DELAYED, rows::ClockColumns};
use crate::sql::syntax::Syntax;

/// Returns the database's time, and the latest time of an immediate record among the next `$1` rows.
pub(super) fn statement<S: Syntax>(syntax: &S, oldest_first: &str) -> Arc<str> {
    let columns = ClockColumns {
        now: &syntax.time(syntax.written()),
        latest_record: &syntax.time("max(created_at)"),
    };
    format!(
        "{}{}SELECT {columns} FROM (SELECT created_at, attempts, locked_by, locked_until FROM {} \
         WHERE published_at IS NULL AND created_at > {} {} LIMIT $1) AS ahead \
         WHERE NOT ({IS_DELAYED})",
        syntax.prelude(),
        S::SCAN,
        syntax.table(),
        syntax.now(),
        oldest_first.trim_end_matches(", id"),
    )
    .into()
}
