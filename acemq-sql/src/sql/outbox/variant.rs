//! The outbox tables of the AceMQ libraries, described as data.

use crate::sql::{
    layout::{ColumnKind, Layout},
    shape::{Access, Expected, Shape, any_time, integer, text, time},
};

/// One library's outbox table.
#[derive(Debug)]
pub(crate) struct Variant {
    /// The library's language, or `None` for the table that acemq shares with Ruby.
    pub(crate) language: Option<&'static str>,
    /// It is recognized by having all of these columns and none of `lacks`.
    marks: &'static [&'static str],
    lacks: &'static [&'static str],
    /// The shape that a relay needs.
    pub(crate) shape: Shape,
    pub(crate) exchange: &'static str,
    pub(crate) body: &'static str,
    /// The column of the message type, if the envelope is in columns instead of `headers`.
    pub(crate) message_type: Option<&'static str>,
    pub(crate) published: Published,
    pub(crate) lease: Leasing,
}

/// The way in which a published record is marked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Published {
    /// `published_at` is set.
    Time,
    /// `published` becomes 1.
    Flag,
    Deleted,
}

/// The lease columns of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leasing {
    /// By `locked_by` and `locked_until`.
    Fenced,
    /// By `leased_until` alone.
    Anonymous,
    None,
}

impl Variant {
    /// Identifies a table by its columns. Its shape still has to be checked.
    pub(crate) fn of(layout: &Layout) -> &'static Self {
        let has = |column: &&str| layout.has(column);
        let matches =
            |variant: &&Self| variant.marks.iter().all(has) && !variant.lacks.iter().any(has);
        OTHERS.iter().find(matches).unwrap_or(&OWN)
    }

    /// Whether PostgreSQL columns without a zone hold the server's local time instead of UTC.
    /// Npgsql sends times with a zone, which the server converts to the session's.
    #[cfg(feature = "_postgres")]
    pub(crate) fn has_local_times(&self) -> bool {
        self.language == Some(".NET")
    }
}

const fn relayed(role: &'static str, columns: &'static [Expected]) -> Shape {
    Shape { role, columns, access: Access::Relay }
}

const ID: Expected = text("id", 0).of(&[ColumnKind::Text, ColumnKind::Uuid]);
const HEADERS: Expected = text("headers", 0).of(&[ColumnKind::Text, ColumnKind::Json]);
const BINARY_BODY: Expected = text("body", 0).of(&[ColumnKind::Bytes]);
const LAST_ERROR: Expected = text("last_error", 1_000);
/// A table with one of these keeps published rows, which a deleting relay would publish again.
const KEEPS_ROWS: &[&str] = &["body_encoding", "published", "published_at"];

/// The shape that adding a record needs.
pub(crate) static ADDING: Shape = Shape {
    role: "outbox",
    columns: &[
        text("id", 64).of(&[ColumnKind::Text, ColumnKind::Uuid]),
        text("exchange_name", 255),
        text("routing_key", 255),
        text("body", 0),
        text("body_encoding", 16),
        text("content_type", 255),
        HEADERS,
        time("created_at"),
        time("published_at"),
        integer("attempts"),
        LAST_ERROR,
        text("locked_by", 64),
        time("locked_until"),
    ],
    access: Access::Add,
};

static OWN: Variant = Variant {
    language: None,
    marks: &[],
    lacks: &[],
    shape: relayed(
        "outbox",
        &[
            ID,
            text("exchange_name", 0),
            text("routing_key", 0),
            text("body", 0),
            text("body_encoding", 0),
            text("content_type", 0),
            HEADERS,
            time("created_at"),
            time("published_at"),
            integer("attempts"),
            LAST_ERROR,
            text("locked_by", 64),
            time("locked_until"),
        ],
    ),
    exchange: "exchange_name",
    body: "body",
    message_type: None,
    published: Published::Time,
    lease: Leasing::Fenced,
};

static OTHERS: [Variant; 4] = [
    Variant {
        language: Some("Java"),
        marks: &["payload", "message_type"],
        lacks: &["body_encoding"],
        shape: relayed(
            "Java outbox",
            &[
                ID,
                text("exchange_name", 0),
                text("routing_key", 0),
                text("message_type", 0),
                text("payload", 0),
                text("correlation_id", 0),
                text("causation_id", 0),
                HEADERS.optional(),
                any_time("created_at"),
                any_time("published_at"),
                integer("attempts"),
                LAST_ERROR,
                text("locked_by", 64),
                any_time("locked_until"),
            ],
        ),
        exchange: "exchange_name",
        body: "payload",
        message_type: Some("message_type"),
        published: Published::Time,
        lease: Leasing::Fenced,
    },
    Variant {
        language: Some(".NET"),
        marks: &["payload", "leased_until"],
        lacks: &["body_encoding"],
        shape: relayed(
            ".NET outbox",
            &[
                ID,
                text("exchange", 0),
                text("routing_key", 0),
                text("type", 0),
                text("payload", 0),
                text("correlation_id", 0),
                text("causation_id", 0),
                any_time("created_at"),
                integer("published"),
                integer("attempts"),
                LAST_ERROR,
                any_time("leased_until"),
            ],
        ),
        exchange: "exchange",
        body: "payload",
        message_type: Some("type"),
        published: Published::Flag,
        lease: Leasing::Anonymous,
    },
    Variant {
        language: Some("Go"),
        marks: &["exchange", "body", "content_type"],
        lacks: KEEPS_ROWS,
        shape: relayed(
            "Go outbox",
            &[
                ID,
                text("exchange", 0),
                text("routing_key", 0),
                BINARY_BODY,
                text("content_type", 0),
                HEADERS,
                any_time("created_at"),
                integer("attempts"),
                LAST_ERROR,
            ],
        ),
        exchange: "exchange",
        body: "body",
        message_type: None,
        published: Published::Deleted,
        lease: Leasing::None,
    },
    Variant {
        language: Some("Python"),
        marks: &["exchange_name", "body", "content_type"],
        lacks: KEEPS_ROWS,
        shape: relayed(
            "Python outbox",
            &[
                ID,
                text("exchange_name", 0),
                text("routing_key", 0),
                BINARY_BODY,
                text("content_type", 0),
                HEADERS,
                // Milliseconds since the epoch.
                integer("created_at"),
                integer("attempts"),
                LAST_ERROR,
            ],
        ),
        exchange: "exchange_name",
        body: "body",
        message_type: None,
        published: Published::Deleted,
        lease: Leasing::None,
    },
];
