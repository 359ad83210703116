//! A dead letter as a row of the snapshot.

use std::{
    borrow::Cow,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use acemq::replay::QueuedMessage;
use aws_lc_rs::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sqlx::{QueryBuilder, Row as _, Sqlite, SqlitePool, sqlite::SqliteRow};

use super::index;
use crate::{
    avro::{AvroText, Registry},
    commands::{
        console::decode::{LARGEST, cut},
        dlq::{home_of, masked_reason},
    },
    output::{Body, escape},
    search::{Fields, Match, Term, readable_body},
};

const NO_REASON: &str = "(no reason)";
/// How many bytes of a body are searched, and stored of one that is too large to show.
pub(crate) const SEARCHED: usize = 64 * 1024;
/// How many bytes of a reason or a body are listed.
const LISTED: usize = 200;
/// Stands for an unknown time. Unlike NULL, it can be compared in a cursor.
pub(super) const UNDATED: i64 = 0;

// Times are in milliseconds. The large columns are last, so that listing does not read them.
// `tiebreak` repeats the position, because SQLite cannot seek to a row value that includes the rowid.
pub(super) const SCHEMA: &str = "
    PRAGMA journal_mode = MEMORY;
    CREATE TABLE letters (position INTEGER PRIMARY KEY, fingerprint TEXT, cause TEXT, id TEXT,
        kind TEXT, reason TEXT, attempt INTEGER, published INTEGER, failed INTEGER, tiebreak INTEGER,
        target TEXT, has_key INTEGER, size INTEGER, is_partial INTEGER, is_unreadable INTEGER,
        preview TEXT, words TEXT, message TEXT, avro TEXT);
    CREATE INDEX by_failure ON letters (failed, tiebreak);
    CREATE INDEX by_cause ON letters (cause, failed, tiebreak);
    CREATE INDEX by_fingerprint ON letters (fingerprint);
    CREATE INDEX partly_searched ON letters (is_partial) WHERE is_partial;
    CREATE INDEX not_searched ON letters (is_unreadable) WHERE is_unreadable;";

/// The columns that [`Letter::read`] needs. With a search term, it also needs `message` and `avro`.
pub(super) const SELECT: &str =
    "SELECT position, fingerprint, id, kind, reason, attempt, published, failed, preview";

/// One line of a list.
pub(crate) struct Letter {
    pub(crate) position: i64,
    pub(crate) fingerprint: String,
    pub(crate) id: String,
    pub(crate) kind: String,
    pub(crate) reason: String,
    pub(crate) attempt: u32,
    pub(crate) published_at: Option<SystemTime>,
    pub(crate) failed_at: Option<SystemTime>,
    /// The start of a text body, or else its type and size.
    pub(crate) preview: String,
    /// Where the search found its term.
    pub(crate) matched: Option<Match>,
}

/// All that the snapshot has of a message.
pub(crate) struct Stored {
    pub(crate) message: QueuedMessage,
    /// The size of the body in the queue. The snapshot has only the start of a large one.
    pub(crate) size: usize,
    pub(crate) avro: Option<AvroText>,
}

impl Stored {
    /// The texts that the snapshot has indexed.
    pub(crate) fn fields(&self) -> Fields<'_> {
        fields(&self.message, &self.avro)
    }
}

impl Letter {
    pub(super) fn read(row: &SqliteRow, term: Option<&Term>) -> sqlx::Result<Self> {
        let matched = match term {
            Some(term) => {
                let message = restored(row.try_get("message")?)?;
                let avro = restored(row.try_get("avro")?)?;
                fields(&message, &avro).find(term)
            }
            None => None,
        };
        Ok(Self {
            position: row.try_get("position")?,
            fingerprint: row.try_get("fingerprint")?,
            id: row.try_get("id")?,
            kind: row.try_get("kind")?,
            reason: elide(row.try_get("reason")?).into_owned(),
            attempt: row.try_get("attempt")?,
            published_at: time(row.try_get("published")?),
            failed_at: time(row.try_get("failed")?),
            preview: row.try_get("preview")?,
            matched,
        })
    }
}

/// Stores and indexes at least one message.
pub(super) async fn insert(
    pool: &SqlitePool,
    messages: &[QueuedMessage],
    registry: &Registry,
) -> sqlx::Result<()> {
    let mut decoded = Vec::new();
    for message in messages {
        let avro = registry.decode(message.content_type(), message.body()).await;
        // The extra character tells the pages that the text is truncated.
        decoded.push(avro.map(|outcome| {
            outcome.map(|json| cut(&json, LARGEST + char::MAX.len_utf8()).to_owned())
        }));
    }
    let rows = messages.iter().zip(&decoded);
    let stored =
        rows.clone().map(|(message, avro)| Ok((stored(message)?, serde_json::to_string(avro)?)));
    let stored = stored.collect::<serde_json::Result<Vec<_>>>();
    let stored = stored.map_err(|error| sqlx::Error::Encode(error.into()))?;
    let mut query = QueryBuilder::<Sqlite>::new("INSERT INTO letters ");
    let mut texts = Vec::new();
    query.push_values(rows.zip(stored), |mut row, ((message, avro), (stored, stored_avro))| {
        let reason = message.reason().filter(|reason| !reason.is_empty()).unwrap_or(NO_REASON);
        let preview = readable_body(json(avro).map_or(message.body(), str::as_bytes), LISTED)
            .unwrap_or_else(|| Body::new(message.content_type(), message.body()).summary());
        let fields = fields(message, avro);
        let position = message.position().cast_signed();
        let words = fields.folded();
        row.push_bind(position)
            .push_bind(message.fingerprint())
            .push_bind(cause(message))
            .push_bind(cut(id_of(message), LISTED))
            .push_bind(cut(message.envelope().message_type(), LISTED))
            .push_bind(reason)
            .push_bind(message.envelope().attempt())
            .push_bind(message.timestamp().map_or(UNDATED, millis))
            .push_bind(message.failed_at().map_or(UNDATED, millis))
            .push_bind(position)
            .push_bind(message.replay_target(home(message)))
            .push_bind(message.envelope().ordering_key().is_some())
            .push_bind(i64::try_from(message.body().len()).ok())
            .push_bind(fields.is_partial)
            .push_bind(fields.is_unreadable)
            .push_bind(preview)
            .push_bind(&words)
            .push_bind(stored)
            .push_bind(stored_avro);
        texts.push((position, words));
    });
    query.build().persistent(false).execute(pool).await?;
    index::insert(pool, &texts).await
}

fn json(avro: &Option<AvroText>) -> Option<&str> {
    avro.as_ref()?.as_deref().ok()
}

fn fields<'a>(message: &'a QueuedMessage, avro: &'a Option<AvroText>) -> Fields<'a> {
    Fields::of_message_up_to(message, SEARCHED).with_body(json(avro))
}

pub(super) fn millis(at: SystemTime) -> i64 {
    let since_epoch = at.duration_since(UNIX_EPOCH);
    since_epoch.map_or(UNDATED, |elapsed| elapsed.as_millis().try_into().unwrap_or(i64::MAX))
}

pub(super) fn time(millis: i64) -> Option<SystemTime> {
    UNIX_EPOCH
        .checked_add(Duration::from_millis(millis.unsigned_abs()))
        .filter(|_| millis > UNDATED)
}

/// The library invents an id for a message without one, and a different one at each read.
pub(crate) fn id_of(message: &QueuedMessage) -> &str {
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
pub(crate) fn elide(reason: &str) -> Cow<'_, str> {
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

pub(super) fn restored<T: DeserializeOwned>(stored: &str) -> sqlx::Result<T> {
    serde_json::from_str(stored).map_err(|error| sqlx::Error::Decode(error.into()))
}
