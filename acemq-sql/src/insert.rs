//! Builds the `INSERT` statements for outbox records.

use std::{fmt::Write as _, sync::Arc};

use acemq::{Error, ErrorKind, OutboxRecord, Result};
use uuid::Uuid;

use crate::{
    body,
    database::{Dialect, DialectOf, SqlDatabase},
    statement::Statement,
    syntax::Syntax,
    table::{Kind, Layout},
};

/// Keeps an insert far below the databases' parameter limits.
const MAX_ROWS: usize = 1_000;
/// The size limit of an insert's values. A larger record is inserted alone.
const MAX_BYTES: u64 = 1 << 20;
/// An upper bound on the size of a statement without its values.
const STATEMENT_OVERHEAD: u64 = 4_096;

/// A multi-row insert: `head`, then `row` for each record, then `tail`.
#[derive(Debug)]
pub struct Insert {
    head: String,
    /// One row, with `?` for each value and `#` for the row's position.
    ///
    /// Unless its time is explicit, a row gets the statement's time plus its position in
    /// microseconds. Inserting a row takes longer than that, so the next statement starts later.
    row: String,
    tail: String,
    /// If a known id fails the statement: the clause that ignores it instead, for other clients.
    ignore_duplicates: Option<&'static str>,
    has_uuids: bool,
    /// The complete statement for one row.
    one: Arc<str>,
    /// The columns with a size limit.
    limited: Vec<LimitedColumn>,
    /// The database's statement size limit, in bytes.
    max_statement: Option<u64>,
    /// Whether different ids can collide under the table's collation.
    pub(crate) has_loose_ids: bool,
    /// `$1` ids. Returns the id, exchange, routing key and headers of the rows that an insert
    /// collided with.
    pub(crate) known: Arc<str>,
    /// Like `known`, but run before the insert, if the table's key allows duplicate ids.
    pub(crate) existing: Option<Arc<str>>,
}

pub(crate) const COLUMNS: &str = "(id, exchange_name, routing_key, body, body_encoding, \
    content_type, headers, created_at, attempts)";

/// A record's id, exchange, routing key, body, body encoding, content type, headers and explicit
/// time, which may be empty.
pub(crate) type Values = [String; VALUES];
const VALUES: usize = 8;
const BODY: usize = 3;
const HEADERS: usize = 6;

#[derive(Debug)]
struct LimitedColumn {
    name: &'static str,
    value: usize,
    bytes: u64,
    declared: String,
}

impl Insert {
    pub(crate) fn new<S: Syntax>(
        head: String,
        row: &str,
        tail: &str,
        syntax: &S,
        layout: &Layout,
    ) -> Self {
        let columns = ["id", "exchange_name", "routing_key", "headers"].map(|it| syntax.text(it));
        let (table, in_list) = (syntax.table_by_id(), syntax.id_in_list());
        let find = format!("SELECT {} FROM {table} WHERE {in_list}", columns.join(", "));
        let limited =
            [("body", BODY), ("headers", HEADERS)].into_iter().filter_map(|(name, value)| {
                let column = layout.column(name)?;
                let declared = column.declared.clone();
                Some(LimitedColumn { name, value, bytes: column.bytes?, declared })
            });
        let mut insert = Self {
            head,
            row: row.to_owned(),
            tail: tail.to_owned(),
            ignore_duplicates: None,
            has_uuids: layout.is("id", Kind::Uuid),
            one: Arc::from(""),
            limited: limited.collect(),
            max_statement: layout.max_statement_bytes,
            has_loose_ids: layout.column("id").is_some_and(|id| id.loose.is_some()),
            known: format!("{find}{}", S::LATEST).into(),
            existing: layout.is_keyed_by_time().then(|| find.into()),
        };
        insert.one = insert.rows(1);
        insert
    }

    /// Declares that a known id undoes the statement with an error, but leaves the transaction
    /// usable. `ignore` is the clause that prevents the error.
    #[cfg(feature = "mysql")]
    pub(crate) fn failing_on_duplicates(self, ignore: &'static str) -> Self {
        Self { ignore_duplicates: Some(ignore), ..self }
    }

    /// Whether an error is how this insert reports a known id.
    pub(crate) fn is_duplicate(&self, error: &sqlx::Error) -> bool {
        self.ignore_duplicates.is_some()
            && error.as_database_error().is_some_and(|error| error.is_unique_violation())
    }

    /// The insert of one record for another client. It ignores a known id.
    pub(crate) fn one<DB: SqlDatabase>(&self, record: &OutboxRecord) -> Result<(String, Values)> {
        let values = values::<DB>(record);
        self.check::<DB>(record, &values)?;
        Ok((format!("{}{}", self.one, self.ignore_duplicates.unwrap_or_default()), values))
    }

    /// Groups records into inserts. Validates all of them before any is sent.
    pub(crate) fn batches<'r, DB: SqlDatabase>(
        &self,
        records: &'r [OutboxRecord],
    ) -> Result<Vec<(&'r [OutboxRecord], Statement)>> {
        let mut batches = Vec::new();
        let limit = self.max_statement.unwrap_or(u64::MAX).saturating_sub(STATEMENT_OVERHEAD);
        let limit = limit.min(MAX_BYTES);
        let (mut first, mut rows, mut bytes) = (0, Vec::new(), 0);
        for (n, record) in records.iter().enumerate() {
            let values = values::<DB>(record);
            let more = self.check::<DB>(record, &values)?;
            if rows.len() == MAX_ROWS || (bytes + more > limit && n > first) {
                batches.push((&records[first..n], self.statement(std::mem::take(&mut rows))));
                (first, bytes) = (n, 0);
            }
            rows.push(values);
            bytes += more;
        }
        if !rows.is_empty() {
            batches.push((&records[first..], self.statement(rows)));
        }
        Ok(batches)
    }

    fn statement(&self, rows: Vec<Values>) -> Statement {
        let statement = match rows.len() {
            1 => Statement::new(&self.one),
            count => Statement::new(&self.rows(count)).uncached(),
        };
        rows.into_iter().flatten().fold(statement, Statement::text)
    }

    fn rows(&self, count: usize) -> Arc<str> {
        let row = |row: usize| {
            let (mut parts, mut text) = (self.row.split('?'), String::new());
            text.extend(parts.next());
            for (part, number) in parts.zip(row * VALUES + 1..) {
                _ = write!(text, "${number}{part}");
            }
            text.replace('#', &row.to_string())
        };
        let rows: Vec<String> = (0..count).map(row).collect();
        format!("{}{}{}", self.head, rows.join(", "), self.tail).into()
    }

    /// Returns the record's size on the wire, or rejects it if it exceeds a limit. The database
    /// might otherwise truncate it, abort the transaction or close the connection.
    fn check<DB: SqlDatabase>(&self, record: &OutboxRecord, values: &Values) -> Result<u64> {
        let too_large = |fault: String| {
            let context = format!("cannot add record {} to the outbox", record.id());
            Error::new(ErrorKind::TooLarge, format!("{context}: {fault}"))
        };
        // The column would reject another id, or change its spelling.
        let id = record.id();
        if self.has_uuids && !Uuid::try_parse(id).is_ok_and(|uuid| uuid.to_string() == id) {
            let text = format!(
                "cannot add record {id} to the outbox: column id holds UUIDs; use a lower-case \
                 hyphenated UUID as the message id, or leave it unset"
            );
            return Err(Error::new(ErrorKind::Encode, text));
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
        let sent = values.iter().map(|value| DialectOf::<DB>::sent_bytes(value)).sum::<u64>();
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

fn values<DB: SqlDatabase>(record: &OutboxRecord) -> Values {
    let (body, encoding) = body::write(record.body());
    [
        record.id().to_owned(),
        record.exchange().to_owned(),
        record.routing_key().to_owned(),
        body,
        encoding.to_owned(),
        record.content_type().to_owned(),
        record.headers_json(),
        record.explicit_time().map(DialectOf::<DB>::time).unwrap_or_default(),
    ]
}
