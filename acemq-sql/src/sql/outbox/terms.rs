//! The conditions and columns that the outbox's statements share.

use super::{
    insert::IS_DELAYED,
    rows::{EntryColumns, EnvelopeColumns, RecordColumns},
    variant::{Leasing, Published, Variant},
};
use crate::sql::{
    layout::{ColumnKind, Layout},
    syntax::Syntax,
};

/// The parts of statements that depend on the table variant.
#[derive(Debug)]
pub struct Terms {
    pub(crate) lease: Leasing,
    pub(crate) unpublished: &'static str,
    /// Unpublished, with attempts left.
    pub(crate) waiting: String,
    /// Neither leased nor waiting for its next attempt.
    pub(crate) free: String,
    /// Delayed, and not yet due.
    pub(crate) scheduled: String,
    /// A further condition, with its `AND`, that ends a scan before the scheduled rows. Those
    /// that are due before a record that is ahead of the clock remain.
    pub(crate) horizon: String,
    /// The opposite condition, if the table can have scheduled rows.
    pub(crate) past_horizon: Option<String>,
    /// Like `oldest_first`, but leaves the order of equal times open.
    pub(crate) by_time: String,
    pub(crate) oldest_first: String,
    /// The body's length in bytes.
    pub(crate) size: String,
    /// The [`RecordColumns`], or the [`EnvelopeColumns`] if the table has them.
    pub(crate) record: String,
    /// The [`EntryColumns`].
    pub(crate) entry: String,
    /// The same, with an empty body.
    pub(crate) entry_without_body: String,
}

impl Terms {
    pub(crate) fn new<S: Syntax>(syntax: &S, layout: &Layout, max_attempts: u32) -> Self {
        let variant = Variant::of(layout);
        let (unpublished, indexed) = match variant.published {
            Published::Time => ("published_at IS NULL", Some("published_at")),
            Published::Flag => ("published = 0", Some("published")),
            Published::Deleted => ("TRUE", None),
        };
        let by_time = |direction: &str| match indexed.filter(|_| S::ORDERS_BY_WHOLE_INDEX) {
            Some(leading) => format!("ORDER BY {leading}{direction}, created_at{direction}"),
            None => format!("ORDER BY created_at{direction}"),
        };
        let expired = |until: &str| format!("({until} IS NULL OR {until} <= {})", syntax.now());
        let t = syntax.table();
        let now = syntax.now();
        let is_own = variant.language.is_none();
        let scheduled = match is_own {
            true => format!("({IS_DELAYED} AND locked_until > {now})"),
            false => "FALSE".to_owned(),
        };
        // A writer whose clock is ahead also adds rows with a future time, which are due at once. So
        // the scan ends at the present only if the last row is scheduled.
        let has_times = layout.column("created_at").is_some_and(|column| !column.nullable);
        // Without the alias, PostgreSQL would name the result `created_at` and sort every row by it.
        let end = (is_own && has_times).then(|| {
            format!(
                "(SELECT CASE WHEN {scheduled} THEN {now} ELSE created_at END AS horizon \
                 FROM {t} WHERE {unpublished} {} LIMIT 1)",
                by_time(" DESC")
            )
        });
        // After a step of the clock, a key's records are also ahead of it, and due at once. MariaDB
        // would not end the index range at a subquery that contains another.
        let end = end.map(|end| match layout.companion.contains(&"stamp") {
            true => syntax.or_latest_stamp(&end),
            false => end,
        });
        let range = |operator| end.as_ref().map(|end| format!(" AND created_at {operator} {end}"));
        let (body, encoding) = syntax.body(variant.body);
        let without_body = record(syntax, variant, layout, (&syntax.text("''"), encoding));
        let record = record(syntax, variant, layout, (&body, encoding));
        let entry = |record: &str| {
            let record = &with_envelope(syntax, variant, record);
            EntryColumns { record, last_error: &syntax.text("last_error") }.to_string()
        };
        Self {
            scheduled,
            horizon: range("<=").unwrap_or_default(),
            past_horizon: range(">"),
            lease: variant.lease,
            unpublished,
            waiting: format!("{unpublished} AND attempts < {max_attempts}"),
            free: match variant.lease {
                Leasing::Fenced => expired("locked_until"),
                Leasing::Anonymous => expired("leased_until"),
                Leasing::None => "TRUE".to_owned(),
            },
            by_time: by_time(""),
            oldest_first: format!("{}, id", by_time("")),
            size: format!("COALESCE(octet_length({}), 0)", variant.body),
            record: match variant.message_type {
                Some(_) => with_envelope(syntax, variant, &record),
                None => record.clone(),
            },
            entry: entry(&record),
            entry_without_body: entry(&without_body),
        }
    }

    /// The assignments that set the lease, each after a comma.
    pub(super) fn and_lease(&self, token: &str, until: &str) -> String {
        match self.lease {
            Leasing::Fenced | Leasing::Anonymous => format!(", {}", self.set_lease(token, until)),
            Leasing::None => String::new(),
        }
    }

    /// The assignments that set the lease.
    pub(crate) fn set_lease(&self, token: &str, until: &str) -> String {
        match self.lease {
            Leasing::Fenced => format!("locked_by = {token}, locked_until = {until}"),
            Leasing::Anonymous => format!("leased_until = {until}"),
            Leasing::None => String::new(),
        }
    }

    /// The assignments that count a failure and delay the next attempt.
    pub(crate) fn set_failed(&self, reason: &str, until: &str) -> String {
        format!("attempts = attempts + 1, last_error = {reason}{}", self.and_lease("NULL", until))
    }

    /// Whether the record is still held under `token`, as far as the table can tell.
    pub(crate) fn held_by(&self, token: &str) -> String {
        match self.lease {
            Leasing::Fenced => format!("locked_by = {token}"),
            Leasing::Anonymous | Leasing::None => "TRUE".to_owned(),
        }
    }
}

pub(super) fn created_at(syntax: &impl Syntax, layout: &Layout) -> String {
    match layout.is("created_at", ColumnKind::Integer) {
        true => syntax.integer("created_at"),
        false => syntax.time("created_at"),
    }
}

fn record(
    syntax: &impl Syntax,
    variant: &Variant,
    layout: &Layout,
    (body, encoding): (&str, &str),
) -> String {
    let text = |column: &str| syntax.text(column);
    let encoding =
        variant.language.map_or_else(|| "body_encoding".to_owned(), |_| format!("'{encoding}'"));
    let columns = RecordColumns {
        id: &text("id"),
        exchange: &text(variant.exchange),
        routing_key: &text("routing_key"),
        body,
        body_encoding: &text(&encoding),
        // Java and .NET store no content type, and default to JSON.
        content_type: &text(variant.message_type.map_or("content_type", |_| "'application/json'")),
        headers: &text(if layout.has("headers") { "headers" } else { "NULL" }),
        created_at: &created_at(syntax, layout),
        attempts: &syntax.integer("attempts"),
    };
    columns.to_string()
}

/// The columns of a table that lacks them are null.
fn with_envelope(syntax: &impl Syntax, variant: &Variant, record: &str) -> String {
    let envelope =
        |column| variant.message_type.map_or_else(|| "NULL".to_owned(), |_| syntax.text(column));
    let columns = EnvelopeColumns {
        record,
        message_type: &envelope(variant.message_type.unwrap_or_default()),
        correlation_id: &envelope("correlation_id"),
        causation_id: &envelope("causation_id"),
    };
    columns.to_string()
}
