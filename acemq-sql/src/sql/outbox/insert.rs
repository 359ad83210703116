//! Builds the `INSERT` statements for outbox records.

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use acemq::{Error, ErrorKind, OutboxRecord, Result, outbox::store::Due};
use uuid::Uuid;

use super::{
    rows::{KnownColumns, SettingColumns},
    stamps::{StampedInsert, Stamping, stamped_by},
    template::{Template, with_values},
};
use crate::sql::{
    body,
    layout::{ColumnKind, Layout},
    statement::{Parameters, Statement},
    syntax::Syntax,
    time::{MAX_DURATION, micros, not_before},
};

/// Keeps an insert far below the databases' parameter limits.
const MAX_ROWS: usize = 1_000;
/// The size limit of an insert's rows. A larger record is inserted alone.
const MAX_BYTES: u64 = 1 << 20;
/// An upper bound on the size of a statement without its rows, or of one row's with its key and stamp.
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
    /// The columns with a size limit.
    limited: Vec<LimitedColumn>,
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

/// A record's id, exchange, routing key, body, body encoding, content type, headers and explicit
/// time, which may be empty.
///
/// Instead of that time, a delayed record has a time and a delay in microseconds for each of its two
/// columns. It is due when both have passed.
pub(crate) type Values = Vec<String>;
const BODY: usize = 3;
const HEADERS: usize = 6;
const TIME: usize = 7;
const SECOND_TIME: usize = 9;

/// The values of a record that the table can hold.
pub(crate) struct Row {
    values: Values,
    /// Their size on the wire.
    bytes: u64,
}

impl Row {
    /// Gives the record a reserved time, unless it has its own. A delayed record is not due before its
    /// key's stamp.
    pub(crate) fn stamp<P: Parameters>(&mut self, record: &OutboxRecord, stamp: SystemTime) {
        let times = match record.due() {
            None if record.explicit_time().is_none() => vec![P::time(stamp)],
            Some(due) if record.ordering_key().is_some() => {
                let (time, delay) = time_and_delay(due);
                let time = P::time(time.max(stamp));
                // Without a delay, the insert's own time must not move it behind later records.
                let delay = if delay == 0 { -micros(MAX_DURATION) } else { delay }.to_string();
                vec![time.clone(), delay.clone(), time, delay]
            }
            _ => return,
        };
        self.bytes += times.iter().map(|time| P::sent_bytes(time)).sum::<u64>();
        self.values.splice(TIME.., times);
    }
}

#[derive(Debug)]
struct LimitedColumn {
    name: &'static str,
    value: usize,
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
        let limited =
            [("body", BODY), ("headers", HEADERS)].into_iter().filter_map(|(name, value)| {
                let column = layout.column(name)?;
                let declared = column.declared.clone();
                Some(LimitedColumn { name, value, bytes: column.bytes?, declared })
            });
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
            limited: limited.collect(),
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
    ) -> Result<Vec<(String, Values)>> {
        let row = self.row::<P>(record)?;
        let ignore = self.ignore_duplicates.unwrap_or_default();
        let Some(key) = stamped_by(record) else {
            return Ok(vec![(format!("{}{ignore}", self.template(record).one), row.values)]);
        };
        let upsert = self.stamping.one.upsert.as_ref();
        let upsert = upsert.map(|sql| (sql.replace("$8", "$1"), vec![key.to_owned()]));
        let (insert, values) = with_key(&self.stamping.one, record, row, key);
        Ok(upsert.into_iter().chain([(format!("{insert}{ignore}"), values)]).collect())
    }

    /// Raises the stamp of `key` and inserts one record with it, in one round trip. Also returns how
    /// many rows that affects at least, if the record is new.
    pub(crate) fn stamped(&self, record: &OutboxRecord, row: Row, key: &str) -> (Statement, u64) {
        let stamped = &self.stamping.one;
        let (insert, values) = with_key(stamped, record, row, key);
        let (sql, rows) = match &stamped.upsert {
            Some(upsert) => (format!("{upsert}; {insert}").into(), 2),
            None => (Arc::clone(insert), 1),
        };
        (with_values(Statement::new(&sql), vec![values]), rows)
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

    /// Groups the `rows` of `records` into inserts, each with the positions of its records.
    pub(crate) fn batches(
        &self,
        records: &[OutboxRecord],
        rows: Vec<Row>,
    ) -> Vec<(Range<usize>, Statement)> {
        let mut batches = Vec::new();
        let limit = self.max_bytes();
        let mut first = 0;
        let mut values = Vec::new();
        let mut bytes = 0;
        for (n, (record, row)) in records.iter().zip(rows).enumerate() {
            let more = row.bytes + self.template(record).bytes_per_row();
            let is_alike = record.due().is_some() == records[first].due().is_some();
            if values.len() == MAX_ROWS || (bytes + more > limit && n > first) || !is_alike {
                let template = self.template(&records[first]);
                batches.push((first..n, template.statement(std::mem::take(&mut values))));
                (first, bytes) = (n, 0);
            }
            values.push(row.values);
            bytes += more;
        }
        if !values.is_empty() {
            batches.push((first..records.len(), self.template(&records[first]).statement(values)));
        }
        batches
    }

    /// The insert of one row as it is.
    pub(crate) fn single(&self, record: &OutboxRecord, row: Row) -> Statement {
        self.template(record).statement(vec![row.values])
    }

    /// Validates a record.
    pub(crate) fn row<P: Parameters>(&self, record: &OutboxRecord) -> Result<Row> {
        let values = values::<P>(record);
        Ok(Row { bytes: self.check::<P>(record, &values)?, values })
    }

    /// What the rows of one statement may take.
    fn max_bytes(&self) -> u64 {
        self.max_statement.unwrap_or(u64::MAX).saturating_sub(STATEMENT_OVERHEAD).min(MAX_BYTES)
    }

    /// Whether the id column can hold `id`. Comparing it with another value is an error.
    pub(crate) fn may_hold(&self, id: &str) -> bool {
        !self.has_uuids || Uuid::try_parse(id).is_ok_and(|uuid| uuid.to_string() == id)
    }

    fn template(&self, record: &OutboxRecord) -> &Template {
        if record.due().is_some() { &self.delayed } else { &self.immediate }
    }

    /// Returns the record's size on the wire, or rejects it if it exceeds a limit. The database
    /// might otherwise truncate it, abort the transaction or close the connection.
    fn check<P: Parameters>(&self, record: &OutboxRecord, values: &[String]) -> Result<u64> {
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
        for LimitedColumn { name, value, bytes, declared } in &self.limited {
            let length = values[*value].len() as u64;
            if length > *bytes {
                return Err(too_large(format!(
                    "column {name} needs {length} bytes, but its type {declared} holds {bytes}; \
                     enlarge the column or send a smaller message"
                )));
            }
        }
        let sent = values.iter().map(|value| P::sent_bytes(value)).sum::<u64>();
        match self.max_statement {
            Some(max_statement) if sent + STATEMENT_OVERHEAD > max_statement => {
                Err(too_large(format!(
                    "the INSERT is {sent} bytes plus overhead, over the database's limit of \
                     {max_statement}; raise max_allowed_packet or send a smaller message"
                )))
            }
            _ => Ok(sent),
        }
    }
}

/// The insert for this record, and its values.
fn with_key<'s>(
    stamped: &'s StampedInsert,
    record: &OutboxRecord,
    row: Row,
    key: &str,
) -> (&'s Arc<str>, Values) {
    let mut values = row.values;
    if record.due().is_none() {
        values[TIME] = key.to_owned();
        return (&stamped.immediate, values);
    }
    values.insert(SECOND_TIME, key.to_owned());
    values.insert(TIME, key.to_owned());
    (&stamped.delayed, values)
}

fn values<P: Parameters>(record: &OutboxRecord) -> Values {
    let (body, encoding) = body::write(record.body());
    let mut values = vec![
        record.id().to_owned(),
        record.exchange().to_owned(),
        record.routing_key().to_owned(),
        body,
        encoding.to_owned(),
        record.content_type().to_owned(),
        record.headers_json(),
        record.explicit_time().map(P::time).unwrap_or_default(),
    ];
    if let Some(due) = record.due() {
        let (time, delay) = time_and_delay(due);
        let (time, delay) = (P::time(time), delay.to_string());
        values.splice(TIME.., [time.clone(), delay.clone(), time, delay]);
    }
    values
}

/// The delay is in microseconds.
fn time_and_delay(due: Due) -> (SystemTime, i64) {
    let (time, delay) = match due {
        Due::At(time) => (time, Duration::ZERO),
        Due::After(delay) => (UNIX_EPOCH, delay),
    };
    (not_before(time), micros(delay))
}
