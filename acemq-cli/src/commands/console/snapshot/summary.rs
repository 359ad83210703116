//! A snapshot's counts and reasons, and whether its queue has changed since.

use std::time::SystemTime;

use sqlx::SqlitePool;

use super::{
    letter::{UNDATED, time},
    selection::{Period, Selection},
};
use crate::output::counted;

/// How many reasons are listed.
const MAX_CAUSES: usize = 200;

/// Computed when the snapshot changes, so that no page has to count.
#[derive(Clone, Default)]
pub(crate) struct Summary {
    pub(crate) count: u64,
    /// Messages that were in the queue and were not read.
    pub(crate) unread: u64,
    /// Messages without a time of failure.
    pub(crate) undated: u64,
    /// Messages of whose body only the start is searched.
    pub(crate) partial: u64,
    /// Messages whose body is not searched.
    pub(crate) unreadable: u64,
    /// Increases whenever the snapshot changes.
    pub(crate) revision: u64,
    pub(super) causes: Causes,
    pub(super) depth: Depth,
    /// The latest sample of the queue's depth that began after the snapshot had changed.
    sampled: Option<u64>,
}

/// How the samples of the queue's depth have compared with the snapshot.
///
/// Requeued messages can take a moment to be counted, so a difference proves a change only after a match.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Depth {
    #[default]
    Unconfirmed,
    Confirmed,
    Changed,
}

#[derive(Clone, Default)]
pub(crate) struct Causes {
    /// The reason of the latest failure, and then the most frequent ones.
    pub(crate) listed: Vec<Cause>,
    /// The messages of all reasons, listed or not.
    pub(crate) total: u64,
}

/// The messages whose reasons differ only in ids.
#[derive(Clone)]
pub(crate) struct Cause {
    pub(crate) name: String,
    pub(crate) count: u64,
    /// The first and last time of failure.
    pub(crate) span: Option<(SystemTime, SystemTime)>,
}

impl Summary {
    pub(super) async fn read(pool: &SqlitePool, unread: u64) -> sqlx::Result<Self> {
        const COUNTS: &str = "SELECT (SELECT count(*) FROM letters WHERE failed = ?), \
                              (SELECT count(*) FROM letters WHERE is_partial), \
                              (SELECT count(*) FROM letters WHERE is_unreadable)";
        let (undated, partial, unreadable) =
            sqlx::query_as(COUNTS).bind(UNDATED).fetch_one(pool).await?;
        let causes = Causes::read(pool, Period::default()).await?;
        Ok(Self {
            count: causes.total,
            unread,
            undated,
            partial,
            unreadable,
            causes,
            ..Self::default()
        })
    }

    /// The queue's depth, as far as is known.
    pub(crate) fn known_depth(&self) -> u64 {
        self.sampled.unwrap_or(self.count + self.unread)
    }

    /// Whether the snapshot still describes a queue of this depth. A queue that has changed may be
    /// back at the same depth.
    pub(crate) fn matches(&self, depth: u64) -> bool {
        self.depth != Depth::Changed && depth == self.count + self.unread
    }

    pub(crate) fn is_current(&self) -> bool {
        self.matches(self.known_depth())
    }

    /// Why an action on all that match would miss messages of a queue of this depth.
    pub(crate) fn shortfall(&self, selection: &Selection, depth: u64) -> Option<String> {
        let why = match self.unread {
            _ if selection.positions.is_some() => return None,
            _ if !self.matches(depth) => "is out of date".to_owned(),
            0 => return None,
            unread => format!("lacks {}", counted(unread, "message")),
        };
        Some(format!("the snapshot {why}, so matching messages may remain in the queue"))
    }

    pub(super) fn observe(&mut self, depth: u64) {
        self.sampled = Some(depth);
        self.depth = match (self.depth, depth == self.count + self.unread) {
            (Depth::Unconfirmed, true) => Depth::Confirmed,
            (Depth::Confirmed, false) => Depth::Changed,
            (unchanged, _) => unchanged,
        };
    }
}

impl Causes {
    pub(super) async fn read(pool: &SqlitePool, period: Period) -> sqlx::Result<Self> {
        let columns = format!(
            "SELECT cause, count(*), coalesce(min(nullif(failed, {UNDATED})), {UNDATED}), \
             max(failed), sum(count(*)) OVER ()"
        );
        let selection = Selection { period, ..Selection::default() };
        let mut query = selection.query(pool, &columns).await?;
        query.push(
            " GROUP BY cause ORDER BY max(failed) = max(max(failed)) OVER () DESC, 2 DESC, 1",
        );
        query.push(format_args!(" LIMIT {MAX_CAUSES}"));
        let rows: Vec<(String, u64, i64, i64, u64)> =
            query.build_query_as().fetch_all(pool).await?;
        let total = rows.first().map_or(0, |(.., total)| *total);
        let listed = rows.into_iter().map(|(name, count, first, last, _)| Cause {
            name,
            count,
            span: time(first).zip(time(last)),
        });
        Ok(Self { listed: listed.collect(), total })
    }
}
