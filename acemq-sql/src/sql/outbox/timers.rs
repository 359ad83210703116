//! The statements of recurring messages, of the list of timers and of the helpers for tests.

use std::sync::Arc;

use super::{insert::IS_DELAYED, rows::ScheduledColumns};
use crate::sql::syntax::Syntax;

#[derive(Debug)]
pub(crate) struct TimerSql {
    /// Returns the database's time.
    pub(crate) now: Arc<str>,
    /// `$1` first id, `$2` last id. A range uses the primary key under any collation, unlike `LIKE`.
    pub(crate) ids_between: Arc<str>,
    /// `$1` limit. Returns the ids of delayed rows that no relay has claimed, earliest first.
    pub(crate) waiting: Arc<str>,
    /// Returns the scheduled rows, earliest first.
    pub(crate) scheduled: Arc<str>,
    /// `$1` id, `$2` delay in microseconds, which may be negative.
    pub(crate) reschedule: Arc<str>,
    /// Returns all records. Runs in the caller's transaction.
    pub(crate) records: Arc<str>,
}

impl TimerSql {
    /// `record` lists a record's columns, and `scheduled` is the condition for one that is not due.
    pub(super) fn build<S: Syntax>(syntax: &S, record: &str, scheduled: &str) -> Self {
        let t = syntax.table();
        let prelude = syntax.prelude();
        let id = syntax.text("id");
        let now = syntax.time(syntax.now());
        let due = syntax.after("$2");
        let leading = if S::ORDERS_BY_WHOLE_INDEX { "published_at, " } else { "" };
        Self {
            now: format!("{prelude}SELECT {now}").into(),
            ids_between: format!("{prelude}SELECT {id} FROM {t} WHERE id BETWEEN $1 AND $2").into(),
            waiting: format!(
                "{prelude}SELECT {id} FROM {t} WHERE published_at IS NULL AND {IS_DELAYED} \
                 ORDER BY {leading}created_at, id LIMIT $1"
            )
            .into(),
            scheduled: format!(
                "{prelude}SELECT {} FROM {t} WHERE published_at IS NULL AND {scheduled} \
                 ORDER BY created_at, id",
                ScheduledColumns { id: &id, due: &syntax.time("created_at"), now: &now }
            )
            .into(),
            reschedule: format!(
                "{prelude}{}UPDATE {t} SET created_at = {due}, locked_until = {due} \
                 WHERE {} AND {scheduled}",
                S::WRITE,
                syntax.id_is()
            )
            .into(),
            records: format!("SELECT {record} FROM {t}").into(),
        }
    }
}
