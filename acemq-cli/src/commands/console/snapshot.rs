//! A searchable copy of one dead-letter queue.
//!
//! It is a temporary SQLite database, which SQLite deletes even if the process is killed. The queue
//! stays the source of truth: an action takes only messages that it finds there by fingerprint.

use std::{borrow::Cow, fmt::Display, time::SystemTime};

use acemq::QueuedMessage;
use aws_lc_rs::digest::{SHA256, digest};
use futures_util::TryStreamExt as _;
use serde::Deserialize;
use serde_json::Value;
use sqlx::{
    QueryBuilder, Row as _, Sqlite, SqlitePool,
    sqlite::{SqliteConnectOptions, SqlitePoolOptions, SqliteRow},
};

use super::{
    decode::{LARGEST, cut, decode, headers},
    shared::{Shared, random_id},
};
use crate::{
    commands::dlq::{home_of, masked_reason},
    exit::Exit,
    failure::{Failure, Result},
    output::escape,
};

pub(super) const PAGE: usize = 50;
const NO_REASON: &str = "(no reason)";
/// How many bytes of a body are searched, and stored of one that is too large to show.
const SEARCHED: usize = 64 * 1024;
/// How many bytes of a reason are listed.
const LISTED: usize = 200;
/// How many messages a preview shows.
const SAMPLES: u32 = 5;

// The large columns are last, so that listing does not read them.
const SCHEMA: &str = "
    PRAGMA journal_mode = MEMORY;
    CREATE TABLE letters (position INTEGER PRIMARY KEY, fingerprint TEXT, cause TEXT, id TEXT,
        kind TEXT, reason TEXT, attempt INTEGER, millis INTEGER, target TEXT, size INTEGER,
        words TEXT, message TEXT);
    CREATE INDEX by_cause ON letters (cause);
    CREATE INDEX by_fingerprint ON letters (fingerprint);";

pub(super) struct Snapshot {
    pub(super) id: String,
    pub(super) taken_at: SystemTime,
    summary: Shared<Summary>,
    pool: SqlitePool,
}

/// Computed when the snapshot changes, so that no page has to count.
#[derive(Clone, Default)]
pub(super) struct Summary {
    pub(super) count: u64,
    /// Messages that were in the queue and were not read.
    pub(super) unread: u64,
    /// The most frequent reasons, with ids masked.
    pub(super) causes: Vec<(String, u64)>,
}

/// The dead letters that meet every condition that is set.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Selection {
    /// Case-insensitive text in the id, type, reason, destination, headers or body.
    pub(super) search: String,
    /// A reason with its ids masked.
    pub(super) reason: String,
    pub(super) position: Option<i64>,
}

/// One line of a list.
pub(super) struct Letter {
    pub(super) position: i64,
    pub(super) fingerprint: String,
    pub(super) id: String,
    pub(super) kind: String,
    pub(super) reason: String,
    pub(super) attempt: u32,
    /// The first publish time since the epoch.
    pub(super) millis: Option<i64>,
}

/// Where a page starts, by position. Unlike an offset, it costs the same on every page.
#[derive(Clone, Copy)]
pub(super) enum Cursor {
    After(i64),
    Before(i64),
}

impl Snapshot {
    pub(super) async fn create() -> Result<Self> {
        // The database exists only as long as its one connection.
        let pool = SqlitePoolOptions::new()
            .max_connections(1)
            .idle_timeout(None)
            .max_lifetime(None)
            .test_before_acquire(false)
            .connect_with(SqliteConnectOptions::new().filename("").create_if_missing(true))
            .await
            .map_err(failed)?;
        sqlx::raw_sql(SCHEMA).execute(&pool).await.map_err(failed)?;
        Ok(Self { id: random_id()?, taken_at: SystemTime::now(), summary: Shared::default(), pool })
    }

    pub(super) async fn insert(&self, messages: &[QueuedMessage]) -> Result {
        if messages.is_empty() {
            return Ok(());
        }
        let stored = messages.iter().map(stored);
        let stored = stored.collect::<serde_json::Result<Vec<_>>>().map_err(failed)?;
        let mut query = QueryBuilder::<Sqlite>::new("INSERT INTO letters ");
        query.push_values(messages.iter().zip(stored), |mut row, (message, stored)| {
            let reason = message.reason().filter(|it| !it.is_empty()).unwrap_or(NO_REASON);
            let age =
                message.timestamp().and_then(|at| at.duration_since(SystemTime::UNIX_EPOCH).ok());
            row.push_bind(message.position().cast_signed())
                .push_bind(message.fingerprint())
                .push_bind(cause(message))
                .push_bind(cut(id_of(message), LISTED))
                .push_bind(cut(message.envelope().message_type(), LISTED))
                .push_bind(elide(reason).into_owned())
                .push_bind(message.envelope().attempt())
                .push_bind(age.and_then(|age| i64::try_from(age.as_millis()).ok()))
                .push_bind(message.replay_target(home(message)))
                .push_bind(i64::try_from(message.body().len()).ok())
                .push_bind(words(message))
                .push_bind(stored);
        });
        query.build().persistent(false).execute(&self.pool).await.map_err(failed)?;
        Ok(())
    }

    /// Ends the reading of a queue in which `unread` messages were not reached.
    pub(super) async fn complete(&self, unread: u64) -> Result {
        const CAUSES: &str = "SELECT cause, count(*), sum(count(*)) OVER () FROM letters \
                              GROUP BY cause ORDER BY 2 DESC, 1 LIMIT 12";
        let rows: Vec<(String, u64, u64)> =
            sqlx::query_as(CAUSES).fetch_all(&self.pool).await.map_err(failed)?;
        let count = rows.first().map_or(0, |(_, _, all)| *all);
        let causes = rows.into_iter().map(|(cause, count, _)| (cause, count)).collect();
        *self.summary.lock() = Summary { count, unread, causes };
        Ok(())
    }

    pub(super) fn summary(&self) -> Summary {
        self.summary.lock().clone()
    }

    /// A page in queue order, and whether more follow in the cursor's direction.
    pub(super) async fn page(&self, of: &Selection, cursor: Cursor) -> Result<(Vec<Letter>, bool)> {
        let mut query = of.query("SELECT position, fingerprint, id, kind, reason, attempt, millis");
        match cursor {
            Cursor::After(at) => query.push(" AND position > ").push_bind(at).push(" ORDER BY 1"),
            Cursor::Before(at) => {
                query.push(" AND position < ").push_bind(at).push(" ORDER BY 1 DESC")
            }
        };
        query.push(format_args!(" LIMIT {}", PAGE + 1));
        let rows = query.build().fetch_all(&self.pool).await.map_err(failed)?;
        let letters = rows.iter().take(PAGE).map(Letter::read);
        let mut letters = letters.collect::<sqlx::Result<Vec<_>>>().map_err(failed)?;
        letters.sort_by_key(|letter| letter.position);
        Ok((letters, rows.len() > PAGE))
    }

    /// A few selected messages, from as many groups as possible.
    pub(super) async fn samples(&self, of: &Selection) -> Result<Vec<Letter>> {
        let mut query = of.query("SELECT position, fingerprint, id, kind, reason, attempt, millis");
        query.push(" ORDER BY row_number() OVER (PARTITION BY cause ORDER BY position), position");
        query.push(format_args!(" LIMIT {SAMPLES}"));
        let rows = query.build().fetch_all(&self.pool).await.map_err(failed)?;
        rows.iter().map(Letter::read).collect::<sqlx::Result<_>>().map_err(failed)
    }

    /// The queues to which the selected messages would be replayed, with their counts.
    pub(super) async fn targets(&self, of: &Selection) -> Result<Vec<(String, u64)>> {
        let mut query = of.query("SELECT target, count(*)");
        query.push(" GROUP BY 1 ORDER BY 1");
        query.build_query_as().fetch_all(&self.pool).await.map_err(failed)
    }

    pub(super) async fn count(&self, of: &Selection) -> Result<u64> {
        of.query("SELECT count(*)").build_query_scalar().fetch_one(&self.pool).await.map_err(failed)
    }

    pub(super) async fn fingerprints(&self, of: &Selection) -> Result<Vec<String>> {
        let mut query = of.query("SELECT fingerprint");
        query.build_query_scalar().fetch(&self.pool).try_collect().await.map_err(failed)
    }

    pub(super) async fn remove(&self, of: &Selection) -> Result {
        of.query("DELETE").build().execute(&self.pool).await.map_err(failed)?;
        self.complete(self.summary().unread).await
    }

    /// The message with this fingerprint, and the full size of its body, which may be truncated.
    /// Among identical ones, prefers the one at `position`.
    pub(super) async fn find(
        &self,
        fingerprint: &str,
        position: Option<i64>,
    ) -> Result<Option<(QueuedMessage, usize)>> {
        const FIND: &str = "SELECT message, size FROM letters WHERE position = (SELECT position FROM \
                            letters WHERE fingerprint = ? ORDER BY position IS ? DESC, 1 LIMIT 1)";
        let query = sqlx::query_as(FIND).bind(fingerprint).bind(position);
        let row: Option<(String, u32)> = query.fetch_optional(&self.pool).await.map_err(failed)?;
        let Some((stored, size)) = row else { return Ok(None) };
        Ok(Some((serde_json::from_str(&stored).map_err(failed)?, size as usize)))
    }
}

impl Selection {
    pub(super) fn is_everything(&self) -> bool {
        self.search.trim().is_empty() && self.reason.is_empty() && self.position.is_none()
    }

    fn query(&self, start: &'static str) -> QueryBuilder<Sqlite> {
        let mut query = QueryBuilder::new(start);
        query.push(" FROM letters WHERE 1");
        if let Some(position) = self.position {
            query.push(" AND position = ").push_bind(position);
        }
        if !self.reason.is_empty() {
            query.push(" AND cause = ").push_bind(&self.reason);
        }
        if !self.search.trim().is_empty() {
            query.push(" AND instr(words, ").push_bind(self.search.trim().to_lowercase()).push(")");
        }
        query
    }
}

impl Letter {
    fn read(row: &SqliteRow) -> sqlx::Result<Self> {
        Ok(Self {
            position: row.try_get("position")?,
            fingerprint: row.try_get("fingerprint")?,
            id: row.try_get("id")?,
            kind: row.try_get("kind")?,
            reason: row.try_get("reason")?,
            attempt: row.try_get("attempt")?,
            millis: row.try_get("millis")?,
        })
    }
}

/// The library invents an id for a message without one, and a different one at each read.
pub(super) fn id_of(message: &QueuedMessage) -> &str {
    if message.has_id() { message.id() } else { "(no id)" }
}

fn home(message: &QueuedMessage) -> &str {
    home_of(message.queue()).unwrap_or_default()
}

/// The name of a message's group. It is short enough for a URL, and differs whenever the masked
/// reason or the queue of the failure differs.
fn cause(message: &QueuedMessage) -> String {
    let masked = masked_reason(message).filter(|reason| !reason.is_empty());
    let masked = masked.as_deref().unwrap_or(NO_REASON);
    let mut cause = elide(masked).into_owned();
    if cause != masked {
        let hash = digest(&SHA256, masked.as_bytes());
        cause.push_str(" #");
        cause.extend(hash.as_ref().iter().take(6).map(|byte| format!("{byte:02x}")));
    }
    let target = message.replay_target(home(message));
    if target != home(message) {
        cause.extend([" (in ", target, ")"]);
    }
    // Escaped, so that it survives a round trip through a form.
    escape::one_line(&cause).into_owned()
}

/// Omits the middle of a long reason, because an error chain ends with its cause.
fn elide(reason: &str) -> Cow<'_, str> {
    if reason.len() <= LISTED {
        return reason.into();
    }
    let end = &reason[reason.ceil_char_boundary(reason.len() - LISTED / 2)..];
    format!("{} … {end}", cut(reason, LISTED / 2)).into()
}

/// The message in the export format, with only the start of a body that is too large to show.
fn stored(message: &QueuedMessage) -> serde_json::Result<String> {
    if message.body().len() <= LARGEST {
        return serde_json::to_string(message);
    }
    let mut record = serde_json::to_value(message)?;
    // `SEARCHED` is a multiple of four, so base64 stays valid.
    for field in ["body_text", "body_base64"] {
        if let Some(Value::String(body)) = record.get_mut(field) {
            body.truncate(body.floor_char_boundary(SEARCHED));
        }
    }
    serde_json::to_string(&record)
}

fn words(message: &QueuedMessage) -> String {
    let (envelope, body) = (message.envelope(), decode(message));
    let mut words = [
        id_of(message),
        envelope.message_type(),
        envelope.correlation_id(),
        message.reason().unwrap_or_default(),
        message.original_exchange(),
        message.original_routing_key(),
        cut(body.text().unwrap_or_default(), SEARCHED),
    ]
    .join("\n");
    for (name, value) in headers(message) {
        words.extend(["\n", name, "=", &value]);
    }
    words.to_lowercase()
}

fn failed(error: impl Display) -> Failure {
    Failure::new(Exit::Failed, format!("use the dead-letter index: {error}"))
        .help("check the free space in TMPDIR, or lower --index-limit")
}
