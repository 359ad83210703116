//! Tries a table with a throwaway row, because nobody may have tested this client on this database.
//!
//! The row has none of the stores' states, so nothing claims one that a crash leaves behind.

use std::time::Duration;

use super::{
    connection::{Connection, Control, Value},
    database::Database,
    encoding::{self, KEY_PUNCTUATION, KEY_WIDTH},
    failure::Failure,
    pool::Session,
    schema::{Column, Schema, placeholders},
};
use crate::error::{Error, ErrorKind, Result};

/// Exceeds the 64 KiB at which many types and drivers cut a text.
pub(super) const LONG_TEXT: usize = 70_000;
/// Keeps a purge from deleting the row during the rehearsal.
const LIFETIME: Duration = Duration::from_secs(24 * 3_600);

enum Finding {
    Unavailable(Failure),
    Missing(Failure),
    Unsound(String),
}

impl From<Failure> for Finding {
    fn from(failure: Failure) -> Self {
        Self::Unavailable(failure)
    }
}

struct Rehearsal<'a, C> {
    database: &'a Database<C>,
    key: String,
    row: Vec<Value>,
    insert: String,
    select: String,
    delete: String,
}

pub(super) async fn rehearse<C: Connection>(
    database: &Database<C>,
    table: &str,
    schema: &Schema,
) -> Result<()> {
    let Err(finding) = Rehearsal::new(database, table, schema).run().await else { return Ok(()) };
    let refusal = |kind, cause| Error::new(kind, format!("cannot use table {table}: {cause}"));
    Err(match finding {
        Finding::Unavailable(failure) => failure.during(&format!("check table {table}")),
        Finding::Missing(failure) => refusal(
            ErrorKind::NotFound,
            format!("{failure}; create it with `create_table_if_absent` or `schema_statements`"),
        ),
        Finding::Unsound(cause) => refusal(ErrorKind::Config, cause),
    })
}

impl<'a, C: Connection> Rehearsal<'a, C> {
    fn new(database: &'a Database<C>, table: &str, schema: &Schema) -> Self {
        let key = format!("rehearsal{KEY_PUNCTUATION}%01{}", encoding::token());
        let key = format!("{key:x<KEY_WIDTH$}");
        let filled = |width: usize| format!("{{\"A\": %20{}}} ", "x".repeat(width - 11));
        let mut row = vec![key.clone().into()];
        row.extend(schema.columns.iter().map(|(_, column)| match column {
            Column::Integer => Value::Integer(encoding::after(LIFETIME)),
            Column::Text(width) => filled(*width).into(),
            Column::LongText => filled(LONG_TEXT).into(),
        }));
        let columns = schema.column_list();
        Self {
            insert: format!("INSERT INTO {table} ({columns}) VALUES ({})", placeholders(row.len())),
            select: format!("SELECT {columns} FROM {table} WHERE id = ?"),
            delete: format!("DELETE FROM {table} WHERE id = ?"),
            database,
            key,
            row,
        }
    }

    /// Closes each connection before it takes the next, which then sees only what has committed.
    async fn run(&self) -> Result<(), Finding> {
        let session = self.database.session().await?;
        session.control(Control::Begin).await?;
        let tried = self.try_table(&session).await;
        // An error says something about the table only if the connection has survived it.
        session.control(Control::Rollback).await?;
        let is_undone = self.delete(&session).await.map(|deleted| deleted == 0);
        tried?;
        require(is_undone?, "a rollback keeps its rows; check `control` and the storage engine")?;

        session.control(Control::Begin).await?;
        session.execute(&self.insert, &self.row).await?;
        session.control(Control::Commit).await?;
        drop(session);

        let session = self.database.session().await?;
        let is_committed = self.exists(&session, &self.key).await?;
        require(is_committed, "other connections do not see a commit; check `control`")?;
        let is_counted = self.delete(&session).await? == 1;
        require(is_counted, "`execute` does not return the number of changed rows")?;
        drop(session);

        let session = self.database.session().await?;
        let is_deleted = !self.exists(&session, &self.key).await?;
        session.release();
        require(is_deleted, "a statement outside a transaction does not commit; enable autocommit")
    }

    async fn try_table(&self, session: &Session<C>) -> Result<(), Finding> {
        self.exists(session, &self.key).await.map_err(unless_contention(Finding::Missing))?;
        session.execute(&self.insert, &self.row).await.map_err(unless_contention(|failure| {
            Finding::Unsound(format!("{failure}; check the user's rights and `text_types`"))
        }))?;
        let written = Vec::from_iter(self.row.iter().map(|value| match value {
            Value::Text(text) => text.clone(),
            Value::Integer(integer) => integer.to_string(),
        }));
        require(
            session.query(&self.select, &self.row[..1]).await? == [written],
            "a row reads back changed; check `text_types`, and that the client binds 64-bit integers",
        )?;
        // Some collations ignore punctuation or leading zeros.
        for ignored in KEY_PUNCTUATION.chars().chain(['%', '0']) {
            let is_merged = self.exists(session, &self.key.replacen(ignored, "", 1)).await?;
            require(!is_merged, "its collation merges different keys; give `id` a binary one")?;
        }
        let is_refused = session.execute(&self.insert, &self.row).await.is_err();
        require(is_refused, "a duplicate key is not an error; make `id` the primary key")
    }

    async fn exists(&self, session: &Session<C>, key: &str) -> Result<bool, Failure> {
        Ok(!session.query(&self.select, &[key.into()]).await?.is_empty())
    }

    async fn delete(&self, session: &Session<C>) -> Result<u64, Failure> {
        session.execute(&self.delete, &self.row[..1]).await
    }
}

fn unless_contention(finding: impl FnOnce(Failure) -> Finding) -> impl FnOnce(Failure) -> Finding {
    |failure| if failure.fault.is_some() { failure.into() } else { finding(failure) }
}

fn require(holds: bool, otherwise: &str) -> Result<(), Finding> {
    if holds { Ok(()) } else { Err(Finding::Unsound(otherwise.to_owned())) }
}
