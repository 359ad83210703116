//! Filling, paging and changing a snapshot.

use std::time::SystemTime;

use acemq::replay::QueuedMessage;
use futures_util::TryStreamExt as _;
use parking_lot::Mutex;
use sqlx::{
    QueryBuilder, Sqlite, SqlitePool,
    sqlite::{SqliteConnectOptions, SqlitePoolOptions},
};

use super::{
    index,
    letter::{self, Letter, SELECT, Stored},
    selection::{Cursor, Period, Selection, Sort},
    summary::{Causes, Depth, Summary},
};
use crate::{
    avro::Registry,
    commands::{
        console::shared::random_id,
        dlq::{
            breakdown::{Breakdown, Row},
            retention::RETENTION,
            unanswered,
        },
    },
    exit::Exit,
    failure::{Failure, Result},
};

pub(crate) const PAGE: usize = 50;

pub(crate) struct Snapshot {
    pub(crate) id: String,
    pub(crate) taken_at: SystemTime,
    summary: Mutex<Summary>,
    pool: SqlitePool,
}

pub(crate) struct LetterPage {
    pub(crate) letters: Vec<Letter>,
    pub(crate) has_previous: bool,
    pub(crate) has_next: bool,
}

impl Snapshot {
    pub(crate) async fn create() -> Result<Self> {
        // The database exists only as long as its one connection.
        let pool = SqlitePoolOptions::new()
            .max_connections(1)
            .idle_timeout(None)
            .max_lifetime(None)
            .test_before_acquire(false)
            .connect_with(SqliteConnectOptions::new().filename("").create_if_missing(true))
            .await
            .map_err(failed)?;
        for schema in [letter::SCHEMA, index::SCHEMA] {
            sqlx::raw_sql(schema).execute(&pool).await.map_err(failed)?;
        }
        Ok(Self { id: random_id()?, taken_at: SystemTime::now(), summary: Mutex::default(), pool })
    }

    pub(crate) async fn insert(&self, messages: &[QueuedMessage], registry: &Registry) -> Result {
        if messages.is_empty() {
            return Ok(());
        }
        letter::insert(&self.pool, messages, registry).await.map_err(failed)
    }

    /// Ends a read or an action. `unread` messages of the queue were not reached.
    pub(crate) async fn complete(&self, unread: u64) -> Result {
        let mut fresh = Summary::read(&self.pool, unread).await.map_err(failed)?;
        let mut summary = self.summary.lock();
        fresh.revision = summary.revision + 1;
        if !summary.is_current() {
            fresh.depth = Depth::Changed;
        }
        *summary = fresh;
        Ok(())
    }

    pub(crate) fn summary(&self) -> Summary {
        self.summary.lock().clone()
    }

    /// Compares a sample of the queue's depth with the snapshot, unless that has changed since the
    /// sample began at `revision`.
    pub(crate) fn observe(&self, revision: u64, depth: u64) {
        let mut summary = self.summary.lock();
        if summary.revision == revision {
            summary.observe(depth);
        }
    }

    pub(crate) async fn causes(&self, period: Period) -> Result<Causes> {
        if period.is_bounded() {
            return Causes::read(&self.pool, period).await.map_err(failed);
        }
        Ok(self.summary.lock().causes.clone())
    }

    /// At most `size` messages. If the cursor's message is gone, this is the first page.
    pub(crate) async fn page(
        &self,
        of: &Selection,
        sort: Sort,
        cursor: Cursor,
        size: usize,
    ) -> Result<LetterPage> {
        let from = match cursor {
            Cursor::Start => None,
            Cursor::After(position) | Cursor::Before(position) => self.sort_key(position).await?,
        };
        let is_backwards = from.is_some() && matches!(cursor, Cursor::Before(_));
        let (beyond, direction) =
            if (sort == Sort::Newest) == is_backwards { (">", "ASC") } else { ("<", "DESC") };
        let message = if of.search.is_some() { ", message, avro" } else { "" };
        let mut query = self.query(&format!("{SELECT}{message}"), of).await?;
        if let Some((time, position)) = from {
            query.push(format_args!(" AND (failed, tiebreak) {beyond} ("));
            query.push_bind(time).push(", ").push_bind(position).push(")");
        }
        query.push(format_args!(" ORDER BY failed {direction}, tiebreak {direction}"));
        query.push(format_args!(" LIMIT {}", size + 1));
        let rows = query.build().fetch_all(&self.pool).await.map_err(failed)?;
        let letters = rows.iter().take(size).map(|row| Letter::read(row, of.search.as_ref()));
        let mut letters = letters.collect::<sqlx::Result<Vec<_>>>().map_err(failed)?;
        let has_more = rows.len() > size;
        if is_backwards {
            letters.reverse();
            return Ok(LetterPage { letters, has_previous: has_more, has_next: true });
        }
        Ok(LetterPage { letters, has_previous: from.is_some(), has_next: has_more })
    }

    async fn sort_key(&self, position: i64) -> Result<Option<(i64, i64)>> {
        let query = sqlx::query_as("SELECT failed, position FROM letters WHERE position = ?");
        query.bind(position).fetch_optional(&self.pool).await.map_err(failed)
    }

    /// The unmasked reasons of the selected messages.
    pub(crate) async fn reasons(&self, of: &Selection) -> Result<Vec<Row>> {
        let mut query = self.query("SELECT cause, reason, id", of).await?;
        let mut rows = query.build_query_as::<(String, String, String)>().fetch(&self.pool);
        let mut breakdown = Breakdown::default();
        while let Some((cause, reason, id)) = rows.try_next().await.map_err(failed)? {
            breakdown.add(&cause, &reason, &id);
        }
        Ok(breakdown.rows())
    }

    /// How many selected messages were first published before the retention, or at an unknown time.
    pub(crate) async fn forgotten(&self, of: &Selection) -> Result<u64> {
        let mut query = self.query("SELECT count(*)", of).await?;
        query.push(" AND published < ").push_bind(letter::millis(SystemTime::now() - RETENTION));
        query.build_query_scalar().fetch_one(&self.pool).await.map_err(failed)
    }

    /// How many selected messages are requests whose reply reached no queue.
    pub(crate) async fn unanswered(&self, of: &Selection) -> Result<u64> {
        let mut query = self.query("SELECT count(*)", of).await?;
        query.push(" AND instr(reason, ").push_bind(unanswered::REASON).push(") = 1");
        query.build_query_scalar().fetch_one(&self.pool).await.map_err(failed)
    }

    /// The queues to which the selected messages would be replayed, with their counts.
    pub(crate) async fn targets(&self, of: &Selection) -> Result<Vec<(String, u64)>> {
        let mut query = self.query("SELECT target, count(*)", of).await?;
        query.push(" GROUP BY 1 ORDER BY 1");
        query.build_query_as().fetch_all(&self.pool).await.map_err(failed)
    }

    /// The same queues, each with whether one of its messages has an ordering key.
    pub(crate) async fn keyed_targets(&self, of: &Selection) -> Result<Vec<(String, bool)>> {
        let mut query = self.query("SELECT target, max(has_key)", of).await?;
        query.push(" GROUP BY 1 ORDER BY 1");
        query.build_query_as().fetch_all(&self.pool).await.map_err(failed)
    }

    pub(crate) async fn count(&self, of: &Selection) -> Result<u64> {
        let mut query = self.query("SELECT count(*)", of).await?;
        query.build_query_scalar().fetch_one(&self.pool).await.map_err(failed)
    }

    pub(crate) async fn fingerprints(&self, of: &Selection) -> Result<Vec<String>> {
        let mut query = self.query("SELECT fingerprint", of).await?;
        query.build_query_scalar().fetch(&self.pool).try_collect().await.map_err(failed)
    }

    /// The full-text index keeps the removed positions, which then match no row.
    pub(crate) async fn remove(&self, of: &Selection) -> Result {
        self.query("DELETE", of).await?.build().execute(&self.pool).await.map_err(failed)?;
        self.complete(self.summary().unread).await
    }

    /// The message with this fingerprint. Among identical ones, prefers the one at `position`.
    pub(crate) async fn find(
        &self,
        fingerprint: &str,
        position: Option<i64>,
    ) -> Result<Option<Stored>> {
        const FIND: &str = "SELECT message, size, avro FROM letters WHERE position = (SELECT \
                            position FROM letters WHERE fingerprint = ? \
                            ORDER BY position IS ? DESC, 1 LIMIT 1)";
        let query = sqlx::query_as(FIND).bind(fingerprint).bind(position);
        let row: Option<(String, u32, String)> =
            query.fetch_optional(&self.pool).await.map_err(failed)?;
        let Some((message, size, avro)) = row else { return Ok(None) };
        Ok(Some(Stored {
            message: letter::restored(&message).map_err(failed)?,
            size: size as usize,
            avro: letter::restored(&avro).map_err(failed)?,
        }))
    }

    async fn query(&self, start: &str, of: &Selection) -> Result<QueryBuilder<Sqlite>> {
        of.query(&self.pool, start).await.map_err(failed)
    }
}

fn failed(error: sqlx::Error) -> Failure {
    Failure::new(Exit::Failed, format!("use the dead-letter index: {error}"))
        .help("check the free space in TMPDIR, or lower --index-limit")
}
