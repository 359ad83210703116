//! Raises the stamps of a batch of records, and purges the stamps that order nothing any more.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    time::{Duration, SystemTime},
};

use acemq::{Error, ErrorKind, OutboxRecord, Result};
use tokio::time::{Instant, sleep};

use super::{SqlOutbox, row::ordering_key};
use crate::{
    connection::{
        failure::{failed_in_transaction, failed_needing},
        link::Link,
        rows::RowRef,
        session::Session,
    },
    database::{DialectOf, SqlDatabase},
    sql::{
        outbox::{
            OutboxSql,
            insert::Insert,
            rows::{RaisedColumns, StampColumns, WaitingColumns},
            stamps::{row_id, stamped_by},
        },
        statement::{Parameters, Planned, Statement},
        time::micros,
    },
};

/// Keeps the delete below a MiB, even if every key is as long as possible.
const PURGE_BATCH_ROWS: usize = 500;
/// Bounds what a batch reads of a backlog. The stamps behind these records wait for a later purge.
const MAX_WAITING_ROWS: usize = 10_000;
const PURGE: &str = "purge old stamps";

struct OldStamp {
    id: String,
    stamp: SystemTime,
    version: String,
}

impl<DB: SqlDatabase> SqlOutbox<DB> {
    /// Locks the records' keys in sorted order, and raises each stamp by a microsecond for each record.
    /// Returns the records' times, or none if no record has a key.
    ///
    /// The times follow the order of the slice, except those of a key that is ahead of the clock.
    pub(super) async fn reserve_stamps(
        &self,
        insert: &Insert,
        connection: &mut Link<'_, DB>,
        records: &[OutboxRecord],
    ) -> Result<Vec<SystemTime>> {
        let keys = Vec::from_iter(BTreeSet::from_iter(records.iter().filter_map(stamped_by)));
        let span = |count: usize| Duration::from_micros(count as u64);
        let count = records.len();
        let mut stamps = HashMap::new();
        let (mut floor, mut now) = (None, SystemTime::UNIX_EPOCH);
        for keys in keys.chunks(insert.keys_per_statement()) {
            let raise = insert.raise::<DB::Dialect>(keys, count, floor);
            now = self.raise(connection, raise, keys, &mut stamps).await?;
            floor = floor.or_else(|| stamps.values().copied().chain([now + span(count)]).min());
        }
        let Some(mut floor) = floor else { return Ok(Vec::new()) };
        // A key's previous writer may have made this one wait. The other keys then catch up with the
        // clock, but never with a stamp, which a wrong clock may have put hours ahead.
        if stamps.values().any(|stamp| *stamp != floor) {
            floor = now + span(count);
            for keys in keys.chunks(insert.keys_per_statement()) {
                let raise = insert.raise::<DB::Dialect>(keys, 0, Some(floor));
                self.raise(connection, raise, keys, &mut stamps).await?;
            }
        }
        let time = |(position, record): (usize, &OutboxRecord)| {
            let stamp = stamped_by(record).and_then(|key| stamps.get(key));
            *stamp.unwrap_or(&floor) - span(count - 1 - position)
        };
        Ok(records.iter().enumerate().map(time).collect())
    }

    /// Runs a statement that raises the stamps of `keys`, and notes them. Returns the database's time.
    async fn raise(
        &self,
        connection: &mut Link<'_, DB>,
        raise: Statement,
        keys: &[&str],
        stamps: &mut HashMap<String, SystemTime>,
    ) -> Result<SystemTime> {
        let context = || self.stamps.context("raise the stamps");
        let _wait = acemq::begin_key_wait();
        let rows = connection.fetch(self.adding.plan(raise, Planned::Uncached)).await;
        let rows = rows.map_err(failed_in_transaction("SELECT, INSERT and UPDATE", context));
        let rows = self.stamps.mark_outage(rows)?;
        let stamp =
            |row: RowRef<'_, DB>| row.text(RaisedColumns::id).zip(row.time(RaisedColumns::stamp));
        stamps.extend(rows.iter().filter_map(stamp));
        let now = rows.iter().filter_map(|row| row.time(RaisedColumns::now)).max();
        now.filter(|_| keys.iter().all(|key| stamps.contains_key(*key))).ok_or_else(|| {
            let text = format!(
                "{}: a stamp is missing or not a time; check the table's rows, row-level security \
                 and triggers",
                context()
            );
            Error::new(ErrorKind::Store, text)
        })
    }

    /// Deletes the stamps of at least this age, except those of keys with an unpublished record.
    /// Calls `progress` after each batch.
    ///
    /// Stamps are read before records, and deleted only if they are unchanged. An add that the read of
    /// the records has missed has therefore raised or locked its stamp, which stays.
    pub(super) async fn purge_stamps(
        &self,
        older_than: Duration,
        mut progress: impl FnMut() + Send,
    ) -> Result<()> {
        let failed = || failed_needing("SELECT, UPDATE and DELETE", || self.stamps.context(PURGE));
        let mut kept = 0;
        let mut limit = PURGE_BATCH_ROWS;
        loop {
            let mut started = Instant::now();
            let outbox = self.table.prepared(PURGE).await?.1;
            if outbox.variant.language.is_some() {
                return Ok(());
            }
            let (mut session, sql) = match self.stamps.prepared(PURGE).await {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
                prepared => prepared?,
            };
            let oldest = Statement::new(&sql.oldest).inlined().integer(micros(older_than));
            let rows = session.fetch(oldest.limit(limit).limit(kept)).await;
            let mut old: Vec<_> = rows.map_err(failed())?.iter().filter_map(old_stamp).collect();
            let read = old.len();
            let waiting = self.drop_those_in_use(&mut session, &outbox, &mut old).await?;
            let mut deleted = 0;
            for (index, batch) in old.chunks(PURGE_BATCH_ROWS).enumerate() {
                if index > 0 {
                    progress();
                    // Yields the connection, as between two rounds.
                    session = Session::new(self.stamps.pool());
                    sleep(started.elapsed()).await;
                    started = Instant::now();
                }
                let (ids, versions) =
                    batch.iter().map(|row| (row.id.clone(), row.version.clone())).unzip();
                let delete = Statement::new(&sql.delete).inlined().list(ids).list(versions);
                let removed = session.run(delete).await.map_err(failed())?;
                acemq::report_purged(removed);
                deleted += removed;
            }
            progress();
            if read < limit || waiting == MAX_WAITING_ROWS {
                return Ok(());
            }
            // The next round reads those records again, so it takes at least as many stamps.
            limit = waiting.max(PURGE_BATCH_ROWS);
            kept += (read as u64).saturating_sub(deleted);
            // Yields the connection and the locks. On SQLite, other writers would otherwise starve.
            drop(session);
            sleep(started.elapsed()).await;
        }
    }

    /// Removes the stamps that an unpublished record may still need. Returns the number of records
    /// that it has read. If that is the maximum, the backlog is too long to tell for all stamps.
    async fn drop_those_in_use(
        &self,
        session: &mut Session<DB>,
        sql: &OutboxSql,
        old: &mut Vec<OldStamp>,
    ) -> Result<usize> {
        let Some(newest) = old.iter().map(|row| row.stamp).max() else { return Ok(0) };
        let until = DialectOf::<DB>::time(newest);
        let waiting = Statement::new(&sql.waiting_until).inlined().text(until);
        let rows = session.fetch(waiting.limit(MAX_WAITING_ROWS)).await;
        let rows = rows.map_err(failed_needing("SELECT", || self.table.context(PURGE)))?;
        let keys = rows.iter().filter_map(|row| ordering_key(&row.text(WaitingColumns::headers)?));
        let in_use: HashSet<String> = keys.map(|key| row_id(&key).to_owned()).collect();
        old.retain(|row| !in_use.contains(&row.id));
        if let Some(last) = rows.iter().nth(MAX_WAITING_ROWS - 1) {
            let unread_from = last.time(WaitingColumns::created_at);
            old.retain(|row| unread_from.is_some_and(|time| row.stamp < time));
        }
        Ok(rows.iter().count())
    }
}

fn old_stamp<DB: SqlDatabase>(row: RowRef<'_, DB>) -> Option<OldStamp> {
    Some(OldStamp {
        id: row.text(StampColumns::id)?,
        stamp: row.time(StampColumns::stamp)?,
        version: row.text(StampColumns::version)?,
    })
}
