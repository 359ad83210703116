//! Finds outbox records in any state.

use std::time::{Duration, SystemTime};

use acemq::Result;
use sqlx::Pool;

use super::searched::{Candidates, Query, Searched, Window, may_contain, prelude, query, time};
use crate::{
    connection::rows::RowRef,
    database::{Dialect, DialectOf, SqlDatabase},
    sql::{
        columns::columns,
        layout::Layout,
        outbox::{
            OutboxOptions, OutboxSql,
            rows::EntryColumns,
            terms::Terms,
            variant::{Leasing, Published, Variant},
        },
        shape::Shape,
        syntax::Syntax,
        table::Table,
    },
    store_table::StoreSql,
    stores::outbox::{entries::OutboxEntry, operations::RecordState},
};

/// The bodies that the database cannot match: binary, compressed, encrypted or in a claim check.
const IS_OPAQUE: &str = "body_encoding <> 'utf-8' OR content_type LIKE '%avro%' \
    OR content_type LIKE '%protobuf%'";

/// An outbox record with its state.
#[derive(Debug)]
pub struct Record {
    /// The content, attempts and last error.
    pub entry: OutboxEntry,
    /// The state.
    pub state: RecordState,
    /// When it was published, if the table records that.
    pub published_at: Option<SystemTime>,
}

/// What limits the search of a table.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    /// The language of the AceMQ library whose table it is. Such a table has no index of publish
    /// times, so [`OutboxSearch::published`] and [`OutboxSearch::publish_time`] find nothing.
    pub language: Option<&'static str>,
    /// Whether a policy may hide rows from this user.
    pub has_row_security: bool,
}

/// Where a text is looked for.
#[derive(Clone, Copy, Debug)]
pub enum Needle<'a> {
    /// In the whole record. Every record with a binary body is a candidate.
    Text(&'a str),
    /// Any of these, in the headers only.
    Headers(&'a [String]),
}

/// Queries on an outbox table.
pub trait OutboxSearch: Send + Sync {
    /// Validates and describes the table.
    fn describe(&self) -> Query<'_, Description>;

    /// Returns the records with these ids, in no particular order.
    fn records<'a>(&'a self, ids: &'a [String]) -> Query<'a, Vec<Record>>;

    /// Returns the candidates among the `rows` oldest unpublished records.
    fn unpublished<'a>(&'a self, needle: Needle<'a>, rows: usize) -> Query<'a, Candidates>;

    /// Returns up to `limit` candidates that were published in the window.
    fn published<'a>(
        &'a self,
        needle: Needle<'a>,
        window: Window,
        limit: usize,
    ) -> Query<'a, Candidates>;

    /// Returns the publish time of the record that follows the first `skipped` from `since` on.
    fn publish_time(&self, since: SystemTime, skipped: usize) -> Query<'_, Option<SystemTime>>;
}

/// Searches the outbox `TABLE` or `SCHEMA.TABLE`. Does not connect.
///
/// # Errors
/// [`ErrorKind::Config`](acemq::ErrorKind::Config) for an invalid name.
pub fn outbox<DB: SqlDatabase>(
    pool: &Pool<DB>,
    table: &str,
    max_attempts: Option<u32>,
    timeout: Duration,
) -> Result<Box<dyn OutboxSearch>> {
    let mut searched = Searched::<DB, Sql>::new(pool, table, timeout)?;
    searched
        .table
        .configure(|options| options.max_attempts = max_attempts.unwrap_or(options.max_attempts));
    Ok(Box::new(searched))
}

columns!(FoundColumns { ..entry: EntryColumns, state, published_at });

struct Sql {
    outbox: OutboxSql,
    prelude: String,
    table: String,
    /// The result columns of the id and the publish time.
    id: String,
    published_at: String,
    /// The condition and order of unpublished records.
    backlog: String,
    /// `$1` ids. Returns the [`FoundColumns`].
    records: String,
}

impl<DB: SqlDatabase> StoreSql<DB> for Sql {
    const DEFAULT_TABLE: &'static str = <OutboxSql as StoreSql<DB>>::DEFAULT_TABLE;
    const LABEL: &'static str = <OutboxSql as StoreSql<DB>>::LABEL;
    const NEEDS_READ_COMMITTED: bool = false;

    type Options = OutboxOptions;

    fn shape(layout: &mut Layout) -> &'static Shape {
        <OutboxSql as StoreSql<DB>>::shape(layout)
    }

    fn schema(table: &Table, options: &OutboxOptions) -> Vec<String> {
        <OutboxSql as StoreSql<DB>>::schema(table, options)
    }

    fn new(table: &Table, layout: &Layout, options: &OutboxOptions) -> Self {
        let syntax = DialectOf::<DB>::syntax(table, layout);
        let variant = Variant::of(layout);
        let Terms { unpublished, scheduled, oldest_first, entry, .. } =
            Terms::new(&syntax, layout, options.max_attempts);
        let claimed = match variant.lease {
            Leasing::Fenced => format!("locked_by IS NOT NULL AND locked_until > {}", syntax.now()),
            // The other leases cannot be told from a backoff.
            Leasing::Anonymous | Leasing::None => "FALSE".to_owned(),
        };
        let state = syntax.integer(&format!(
            "CASE WHEN NOT ({unpublished}) THEN 0 WHEN attempts >= {} THEN 1 \
             WHEN {claimed} THEN 2 WHEN {scheduled} THEN 3 ELSE 4 END",
            options.max_attempts
        ));
        let published_at = match variant.published {
            Published::Time => syntax.time("published_at"),
            Published::Flag | Published::Deleted => "NULL".to_owned(),
        };
        Self {
            outbox: OutboxSql::build(&syntax, layout, options.max_attempts),
            prelude: prelude(&syntax),
            table: syntax.table(),
            id: syntax.text("id"),
            backlog: format!("{unpublished} {oldest_first}"),
            records: format!(
                "{} FROM {} WHERE {}",
                FoundColumns { entry: &entry, state: &state, published_at: &published_at },
                syntax.table(),
                syntax.id_in_list()
            ),
            published_at,
        }
    }
}

impl Sql {
    fn is_own(&self) -> bool {
        self.outbox.variant.language.is_none()
    }

    fn may_match<DB: SqlDatabase>(&self, needle: Needle<'_>) -> String {
        // `id` may be a UUID, and `headers` JSON.
        let text = if DB::NAME == "MySQL" { "CHAR" } else { "TEXT" };
        let [id, headers] = ["id", "headers"].map(|column| format!("CAST({column} AS {text})"));
        match needle {
            _ if !self.is_own() => "TRUE".to_owned(),
            Needle::Headers(texts) => may_contain(&[headers], texts),
            Needle::Text(text) => {
                let others = ["body", "exchange_name", "routing_key", "last_error"];
                let columns = [&[id, headers][..], &others.map(str::to_owned)].concat();
                format!("{IS_OPAQUE} OR {}", may_contain(&columns, &[text.to_owned()]))
            }
        }
    }

    fn read<DB: SqlDatabase>(&self, row: RowRef<'_, DB>) -> Record {
        Record {
            entry: OutboxEntry::read(&self.outbox, row),
            state: match row.integer(FoundColumns::state) {
                Some(0) => RecordState::Published,
                Some(1) => RecordState::Exhausted,
                Some(2) => RecordState::Claimed,
                Some(3) => RecordState::Scheduled,
                _ => RecordState::Waiting,
            },
            published_at: row.time(FoundColumns::published_at),
        }
    }
}

impl<DB: SqlDatabase> OutboxSearch for Searched<DB, Sql> {
    fn describe(&self) -> Query<'_, Description> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let OutboxSql { variant, has_row_security, .. } = sql.outbox;
            Ok(Description { language: variant.language, has_row_security })
        })
    }

    fn records<'a>(&'a self, ids: &'a [String]) -> Query<'a, Vec<Record>> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let mut ids = ids.to_vec();
            ids.retain(|id| sql.outbox.may_hold(id) && !id.contains('\0'));
            if ids.is_empty() {
                return Ok(Vec::new());
            }
            let rows = self.select(&sql.prelude, query(&sql.records).list(ids)).await?;
            Ok(rows.iter().map(|row| sql.read(row)).collect())
        })
    }

    fn unpublished<'a>(&'a self, needle: Needle<'a>, rows: usize) -> Query<'a, Candidates> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let Sql { prelude, table, id, backlog, .. } = &*sql;
            let matching = format!(
                "{id} FROM (SELECT id, CASE WHEN {} THEN 1 ELSE 0 END AS hit FROM {table} \
                 WHERE {backlog} LIMIT {rows}) AS oldest WHERE hit = 1",
                sql.may_match::<DB>(needle)
            );
            let ids = self.first_column(prelude, query(matching), rows).await?.ids;
            let beyond = query(format!("1 FROM {table} WHERE {backlog} LIMIT 1 OFFSET {rows}"));
            Ok(Candidates { ids, is_partial: !self.select(prelude, beyond).await?.is_empty() })
        })
    }

    fn published<'a>(
        &'a self,
        needle: Needle<'a>,
        window: Window,
        limit: usize,
    ) -> Query<'a, Candidates> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let Sql { prelude, table, id, .. } = &*sql;
            if !sql.is_own() {
                return Ok(Candidates::default());
            }
            let newest = format!(
                "{id} FROM {table} WHERE published_at BETWEEN $1 AND $2 AND ({}) \
                 ORDER BY published_at DESC LIMIT {}",
                sql.may_match::<DB>(needle),
                limit + 1
            );
            self.first_column(prelude, window.query::<DB>(newest), limit).await
        })
    }

    fn publish_time(&self, since: SystemTime, skipped: usize) -> Query<'_, Option<SystemTime>> {
        Box::pin(async move {
            let sql = self.table.inspected("search").await?;
            let Sql { prelude, table, published_at, .. } = &*sql;
            if !sql.is_own() {
                return Ok(None);
            }
            let next = query(format!(
                "{published_at} FROM (SELECT published_at FROM {table} WHERE published_at >= $1 \
                 ORDER BY published_at LIMIT 1 OFFSET {skipped}) AS later"
            ));
            let rows = self.select(prelude, next.text(time::<DB>(since))).await?;
            Ok(rows.time())
        })
    }
}
