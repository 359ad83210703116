//! The table that holds the last stamp of each ordering key, and its statements.
//!
//! A keyed record's `created_at` is its key's stamp, which every add raises: to the database's time,
//! or by a microsecond if that is not later. The row stays locked until the commit, so stamps are in
//! commit order. They commit with their records, so they also survive the same failovers and restores.

use std::{fmt::Display, sync::Arc};

use acemq::OutboxRecord;

use super::rows::{LatestColumns, StampColumns};
use crate::sql::{
    layout::Layout,
    shape::{Access, Shape, text, time},
    statement::PartialSql,
    syntax::Syntax,
};

/// Appended to the outbox's name.
pub(crate) const KEYS: &str = "_keys";

/// On PostgreSQL, the stamp rounded to a second. An index on the stamp itself would rule out heap-only
/// updates, so each add would visit every version of its row that an open snapshot keeps.
pub(crate) const SECOND: &str = "stamp_second";

/// The key's parameter in a [`StampedInsert`].
pub(crate) const KEY: &str = "$8";

/// The longest ordering key of an envelope.
const MAX_KEY_BYTES: usize = 255;

pub(crate) static SHAPE: Shape = Shape {
    role: "ordering key",
    columns: &[text("id", MAX_KEY_BYTES as u64), time("stamp")],
    access: Access::Store { key: 1 },
};

/// The row that holds a key's stamp. A key from a foreign row may not fit the column. It then shares
/// the stamp of its prefix, which only makes the writers of both take turns.
pub(crate) fn row_id(key: &str) -> &str {
    let key = key.split('\0').next().unwrap_or_default();
    &key[..key.floor_char_boundary(MAX_KEY_BYTES)]
}

/// The row whose stamp a record gets. A record with an explicit time keeps that.
pub(crate) fn stamped_by(record: &OutboxRecord) -> Option<&str> {
    let keeps_time = record.due().is_none() && record.explicit_time().is_some();
    record.ordering_key().filter(|_| !keeps_time).map(row_id)
}

/// The statements that add one record with its key's stamp.
#[derive(Debug)]
pub(crate) struct StampedInsert {
    /// Takes the key's parameter. Precedes the insert, if a statement cannot write to both tables.
    pub(crate) upsert: Option<PartialSql>,
    /// [`KEY`] takes the place of the explicit time.
    pub(crate) immediate: Arc<str>,
    /// For a delayed record. The key precedes each of its two times.
    pub(crate) delayed: Arc<str>,
}

/// The statements that raise stamps in the writer's transaction.
#[derive(Debug)]
pub(crate) struct Stamping {
    pub(crate) one: StampedInsert,
    /// `$1` keys, `$2` microseconds. Raises each stamp by `$2`, and at least to that long after the
    /// database's time. Locks the rows in the order of `$1`. Returns each key's stamp. The latest
    /// `now` is read after the last lock is granted.
    pub(crate) raise: Arc<str>,
    /// Like `raise`, but at least to the time `$3`.
    pub(crate) raise_to: Arc<str>,
}

/// The statements of purges and operators, on the keys' table.
#[derive(Debug)]
pub struct StampSql {
    /// `$1` minimum age, `$2` limit, `$3` offset. Returns the oldest stamps, to the second.
    pub(crate) oldest: Arc<str>,
    /// `$1` ids, `$2` versions. Deletes the rows that are neither changed nor locked.
    pub(crate) delete: Arc<str>,
    /// Returns the latest stamp, to the second.
    pub(crate) latest: Arc<str>,
    /// Adds [`SECOND`] and its index, if the table lacks them.
    pub(crate) upgrade: Option<String>,
}

impl StampSql {
    /// `version` is a row's id and stamp as one text.
    pub(crate) fn new(
        syntax: &impl Syntax,
        layout: &Layout,
        version: &str,
        delete: String,
    ) -> Self {
        let id = &syntax.text("id");
        let mut old = syntax.is_until("stamp", &syntax.before("$1"));
        let mut indexed = "stamp";
        if layout.has(SECOND) {
            old = format!("{old} AND {SECOND} <= {}", syntax.before("($1 - 500000)"));
            indexed = SECOND;
        }
        let oldest = StampColumns { id, stamp: &syntax.time("stamp"), version };
        let latest = LatestColumns { id, ahead_by: &format!("-{}", syntax.age("stamp")) };
        let order = format!("k.{indexed}");
        Self {
            oldest: scan(syntax, oldest, &old, &format!("{order} LIMIT $2 OFFSET $3")),
            delete: delete.into(),
            latest: scan(
                syntax,
                latest,
                &syntax.is_finite("stamp"),
                &format!("{order} DESC LIMIT 1"),
            ),
            upgrade: None,
        }
    }
}

fn scan<S: Syntax>(syntax: &S, columns: impl Display, rows: &str, order: &str) -> Arc<str> {
    let (prelude, t) = (syntax.prelude(), syntax.table());
    let settings = format!("{prelude}{}{}", S::ISOLATION, S::SCAN);
    format!("{settings}SELECT {columns} FROM {t} AS k WHERE {rows} ORDER BY {order}").into()
}
