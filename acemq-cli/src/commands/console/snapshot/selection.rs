//! Which dead letters of a snapshot a page lists or an action takes.

use std::time::SystemTime;

use sqlx::{QueryBuilder, Sqlite, SqlitePool};

use super::{
    index,
    letter::{UNDATED, millis},
};
use crate::search::Term;

/// The dead letters that meet every condition that is set.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Selection {
    pub(crate) search: Option<Term>,
    /// A reason with its ids masked.
    pub(crate) reason: Option<String>,
    pub(crate) period: Period,
    pub(crate) positions: Option<Vec<i64>>,
}

/// Bounds on the time of failure. Either one leaves out the messages that have no such time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Period {
    pub(crate) since: Option<SystemTime>,
    pub(crate) before: Option<SystemTime>,
}

/// The order by time of failure, and then by position. Undated messages count as the oldest.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Sort {
    #[default]
    Newest,
    Oldest,
}

/// Where a page starts, by position. Unlike an offset, it costs the same on every page.
#[derive(Clone, Copy)]
pub(crate) enum Cursor {
    Start,
    After(i64),
    Before(i64),
}

impl Period {
    pub(crate) fn is_bounded(self) -> bool {
        self != Self::default()
    }
}

impl Selection {
    pub(crate) fn is_everything(&self) -> bool {
        *self == Self::default()
    }

    /// `start`, followed by the table and the conditions.
    pub(super) async fn query(
        &self,
        pool: &SqlitePool,
        start: &str,
    ) -> sqlx::Result<QueryBuilder<Sqlite>> {
        let positions = match (&self.positions, &self.search) {
            (None, Some(term)) => index::candidates(pool, term).await?,
            (positions, _) => positions.clone(),
        };
        let mut query = QueryBuilder::new(start);
        match positions {
            // Otherwise SQLite may scan a whole index to avoid sorting a few rows.
            Some(positions) => query
                .push(" FROM letters NOT INDEXED WHERE position IN (SELECT value FROM json_each(")
                .push_bind(serde_json::Value::from(positions).to_string())
                .push("))"),
            None => query.push(" FROM letters WHERE 1"),
        };
        if let Some(reason) = &self.reason {
            query.push(" AND cause = ").push_bind(reason);
        }
        if self.period.is_bounded() {
            let since = self.period.since.map_or(UNDATED, millis).max(UNDATED + 1);
            query.push(" AND failed >= ").push_bind(since);
            query.push(" AND failed < ").push_bind(self.period.before.map_or(i64::MAX, millis));
        }
        if let Some(term) = &self.search {
            query.push(" AND instr(words, ").push_bind(term.folded()).push(")");
        }
        Ok(query)
    }
}
