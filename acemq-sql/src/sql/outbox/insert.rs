//! Builds the `INSERT` statements for outbox records.

use std::{ops::Range, sync::Arc, time::SystemTime};

use acemq::{Error, ErrorKind, OutboxRecord, Result};
use uuid::Uuid;

use super::{
    new_row::{NewRow, When},
    rows::{KnownColumns, SettingColumns},
    stamps::{KEY, Stamping},
    template::{Template, with_values},
};
use crate::sql::{
    layout::{ColumnKind, Layout},
    statement::{Parameters, Statement},
    syntax::Syntax,
};

/// Keeps an insert far below the databases' parameter limits.
const MAX_ROWS: usize = 1_000;
/// The size limit of an insert's rows. A larger record is inserted alone.
const MAX_BYTES: u64 = 1 << 20;
/// An upper bound on the size of a statement without its rows, or of one row's with its key and times.
const STATEMENT_OVERHEAD: u64 = 4_096;
/// An upper bound on what a key adds to a statement that lists it three times, in hexadecimal.
const KEY_BYTES: u64 = 1_600;

/// The statements that run in the writer's transaction.
#[derive(Debug)]
pub struct Insert {
    immediate: Template,
    /// Sets `created_at` and `locked_until` to the due time, which every relay already honours.
    delayed: Template,
    stamping: Stamping,
    /// The fractional digits of `locked_until`, if declared.
    due_precision: Option<u64>,
    /// `$1` id. Deletes a delayed record that no relay has claimed.
    pub(crate) cancel: Arc<str>,
    /// `$1` first id, `$2` last id, `$3` limit. Returns the highest ids in that range, each with a
    /// flag for whether `cancel` applies to it. It takes no locks.
    pub(crate) settings: Arc<str>,
    /// `$1` ids. Like `known`, for the rows that `cancel` no longer applies to.
    pub(crate) fired: Arc<str>,
    /// If a known id fails the statement: the clause that ignores it instead, for other clients.
    ignore_duplicates: Option<&'static str>,
    has_uuids: bool,
    body_limit: Option<ColumnLimit>,
    headers_limit: Option<ColumnLimit>,
    /// The database's statement size limit, in bytes.
    max_statement: Option<u64>,
    /// Whether different ids can collide under the table's collation.
    pub(crate) has_loose_ids: bool,
    /// `$1` ids. Returns the rows that an insert collided with.
    pub(crate) known: Arc<str>,
    /// Like `known`, but run before the insert, if the table's key allows duplicate ids.
    pub(crate) existing: Option<Arc<str>>,
}

pub(crate) const COLUMNS: &str = "(id, exchange_name, routing_key, body, body_encoding, \
    content_type, headers, created_at, attempts)";
pub(crate) const DELAYED_COLUMNS: &str = "(id, exchange_name, routing_key, body, body_encoding, \
    content_type, headers, created_at, locked_until, attempts)";

/// Matches a delayed record until a relay first claims it. Every release clears `locked_until`, and
/// every failure counts an attempt.
pub(crate) const IS_DELAYED: &str =
    "locked_by IS NULL AND attempts = 0 AND locked_until IS NOT NULL";

/// One insert of consecutive records.
pub(crate) struct InsertBatch {
    pub(crate) positions: Range<usize>,
    pub(crate) statement: Statement,
    /// How many rows it affects at least, if every record is new.
    pub(crate) rows_if_new: u64,
}

#[derive(Debug)]
struct ColumnLimit {
    bytes: u64,
    declared: String,
}

impl Insert {
    pub(crate) fn new<S: Syntax>(
        immediate: Template,
        delayed: Template,
        stamping: Stamping,
        syntax: &S,
        layout: &Layout,
    ) -> Self {
        let known = KnownColumns {
            id: &syntax.text("id"),
            exchange: &syntax.text("exchange_name"),
            routing_key: &syntax.text("routing_key"),
            headers: &syntax.text("headers"),
        };
        let table = syntax.table_by_id();
        let in_list = syntax.id_in_list();
        let find = format!("SELECT {known} FROM {table} WHERE {in_list}");
        let limit = |name| {
            let column = layout.column(name)?;
            Some(ColumnLimit { bytes: column.bytes?, declared: column.declared.clone() })
        };
        let delete = syntax.delete_by_id();
        let id_is = syntax.id_is();
        let unpublished = syntax.unindexed("published_at IS NULL");
        let waiting = format!("{unpublished} AND {IS_DELAYED}");
        // A locking read of part of a key would also lock gaps.
        let latest = if layout.is_keyed_by_time() { "" } else { S::LATEST };
        Self {
            immediate,
            delayed,
            stamping,
            due_precision: layout.column("locked_until").and_then(|column| column.precision),
            cancel: format!("{delete} WHERE {id_is} AND {unpublished} AND {IS_DELAYED}").into(),
            settings: format!(
                "SELECT {} FROM {table} WHERE id BETWEEN $1 AND $2 ORDER BY id DESC LIMIT $3",
                SettingColumns { id: known.id, is_waiting: &syntax.flag(&waiting) }
            )
            .into(),
            fired: format!("{find} AND NOT ({waiting}){latest}").into(),
            ignore_duplicates: None,
            has_uuids: layout.is("id", ColumnKind::Uuid),
            body_limit: limit("body"),
            headers_limit: limit("headers"),
            max_statement: layout.max_statement_bytes,
            has_loose_ids: layout.column("id").is_some_and(|id| id.loose.is_some()),
            known: format!("{find}{}", S::LATEST).into(),
            existing: layout.is_keyed_by_time().then(|| find.into()),
        }
    }

    /// Declares that a known id undoes the statement with an error, but leaves the transaction
    /// usable. `ignore` is the clause that prevents the error.
    #[cfg(feature = "_mysql")]
    pub(crate) fn failing_on_duplicates(self, ignore: &'static str) -> Self {
        Self { ignore_duplicates: Some(ignore), ..self }
    }

    /// Whether an error is how this insert reports a known id.
    pub(crate) fn is_duplicate(&self, error: &sqlx::Error) -> bool {
        self.ignore_duplicates.is_some()
            && error.as_database_error().is_some_and(|error| error.is_unique_violation())
    }

    /// The statements that add one record, for another client. They ignore a known id.
    pub(crate) fn for_client<P: Parameters>(
        &self,
        record: &OutboxRecord,
    ) -> Result<Vec<(String, Vec<String>)>> {
        let row = self.row::<P>(record)?;
        let upsert = match (row.when, &self.stamping.one.upsert) {
            (When::Stamped { key, .. }, Some(upsert)) => {
                Some((upsert.with("$1"), vec![key.to_owned()]))
            }
            _ => None,
        };
        let insert =
            format!("{}{}", self.one(row.when), self.ignore_duplicates.unwrap_or_default());
        Ok(upsert.into_iter().chain([(insert, row.into_values::<P>())]).collect())
    }

    /// See [`Stamping::raise`] and [`Stamping::raise_to`].
    pub(crate) fn raise<P: Parameters>(
        &self,
        keys: &[&str],
        step: usize,
        floor: Option<SystemTime>,
    ) -> Statement {
        let keys = keys.iter().map(|&key| key.to_owned()).collect();
        let raise = |sql| Statement::new(sql).list(keys).limit(step);
        match floor {
            Some(floor) => raise(&self.stamping.raise_to).text(P::time(floor)),
            None => raise(&self.stamping.raise),
        }
    }

    /// Also stays below the 1,000 values from which MariaDB turns a list into a join, which could lock
    /// other rows.
    pub(crate) fn keys_per_statement(&self) -> usize {
        usize::try_from(self.max_bytes() / KEY_BYTES).unwrap_or_default().max(1)
    }

    /// Groups rows into inserts. If there are several, they must have been [stamped](NewRow::stamp).
    pub(crate) fn batches<P: Parameters>(&self, rows: Vec<NewRow<'_>>) -> Vec<InsertBatch> {
        let mut batches = Vec::new();
        let mut rows = rows.into_iter().peekable();
        let mut position = 0;
        while let Some(first) = rows.next() {
            let is_delayed = first.when.is_delayed();
            let template = self.template(first.when);
            let size = |row: &NewRow<'_>| {
                let times =
                    row.when.values::<P>().iter().map(|time| P::sent_bytes(time)).sum::<u64>();
                row.bytes + times + template.bytes_per_row()
            };
            let mut bytes = size(&first);
            let mut batch = vec![first];
            while batch.len() < MAX_ROWS
                && let Some(row) = rows.next_if(|row| {
                    bytes += size(row);
                    bytes <= self.max_bytes() && row.when.is_delayed() == is_delayed
                })
            {
                batch.push(row);
            }
            let positions = position..position + batch.len();
            position = positions.end;
            batches.push(match <[_; 1]>::try_from(batch) {
                Ok([row]) => self.single::<P>(positions.start, row),
                Err(rows) => InsertBatch {
                    positions,
                    rows_if_new: rows.len() as u64,
                    statement: template.statement::<P>(rows),
                },
            });
        }
        batches
    }

    /// The insert of one row. It raises the row's stamp in the same round trip, if that is left to do.
    pub(crate) fn single<P: Parameters>(&self, position: usize, row: NewRow<'_>) -> InsertBatch {
        let insert = self.one(row.when);
        let (sql, rows_if_new) = match (row.when, &self.stamping.one.upsert) {
            (When::Stamped { .. }, Some(upsert)) => {
                (format!("{}; {insert}", upsert.with(KEY)).into(), 2)
            }
            _ => (Arc::clone(insert), 1),
        };
        let statement = with_values::<P>(Statement::new(&sql), [row]);
        InsertBatch { positions: position..position + 1, statement, rows_if_new }
    }

    /// Validates a record.
    pub(crate) fn row<'r, P: Parameters>(&self, record: &'r OutboxRecord) -> Result<NewRow<'r>> {
        let row = NewRow::new::<P>(record);
        self.check(record, &row).map(|()| row)
    }

    /// What the rows of one statement may take.
    fn max_bytes(&self) -> u64 {
        self.max_statement.unwrap_or(u64::MAX).saturating_sub(STATEMENT_OVERHEAD).min(MAX_BYTES)
    }

    /// Whether the id column can hold `id`. Comparing it with another value is an error.
    pub(crate) fn may_hold(&self, id: &str) -> bool {
        !self.has_uuids || Uuid::try_parse(id).is_ok_and(|uuid| uuid.to_string() == id)
    }

    fn template(&self, when: When<'_>) -> &Template {
        if when.is_delayed() { &self.delayed } else { &self.immediate }
    }

    /// The `INSERT` of one row.
    fn one(&self, when: When<'_>) -> &Arc<str> {
        match when {
            When::Stamped { due: None, .. } => &self.stamping.one.immediate,
            When::Stamped { due: Some(_), .. } => &self.stamping.one.delayed,
            _ => &self.template(when).one,
        }
    }

    /// Rejects a record that exceeds a limit. The database might otherwise truncate it, abort the
    /// transaction or close the connection.
    fn check(&self, record: &OutboxRecord, row: &NewRow<'_>) -> Result<()> {
        let too_large = |fault: String| {
            let context = format!("cannot add record {} to the outbox", record.id());
            Error::new(ErrorKind::TooLarge, format!("{context}: {fault}"))
        };
        // The column would reject another id, or change its spelling.
        let id = record.id();
        if !self.may_hold(id) {
            let text = format!(
                "cannot add record {id} to the outbox: column id holds UUIDs; use a lower-case \
                 hyphenated UUID as the message id, or leave it unset"
            );
            return Err(Error::new(ErrorKind::Encode, text));
        }
        if let (Some(_), Some(digits @ ..6)) = (record.due(), self.due_precision) {
            let text = format!(
                "cannot add delayed record {id} to the outbox: column locked_until has {digits} \
                 fractional digits, so the record could be published early; change the column to \
                 microsecond precision"
            );
            return Err(Error::new(ErrorKind::Unsupported, text));
        }
        let limited =
            [("body", &row.body, &self.body_limit), ("headers", &row.headers, &self.headers_limit)];
        for (name, value, limit) in limited {
            let length = value.len() as u64;
            if let Some(ColumnLimit { bytes, declared }) = limit
                && length > *bytes
            {
                return Err(too_large(format!(
                    "column {name} needs {length} bytes, but its type {declared} holds {bytes}; \
                     enlarge the column or send a smaller message"
                )));
            }
        }
        let sent = row.bytes;
        match self.max_statement {
            Some(max_statement) if sent + STATEMENT_OVERHEAD > max_statement => {
                Err(too_large(format!(
                    "the INSERT is {sent} bytes plus overhead, over the database's limit of \
                     {max_statement}; raise max_allowed_packet or send a smaller message"
                )))
            }
            _ => Ok(()),
        }
    }
}
