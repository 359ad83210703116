//! A store's table. No statement runs through it before its rehearsal has passed.

use std::{fmt, sync::Arc};

use tokio::sync::OnceCell;

use super::{
    connection::{Connection, Value},
    database::Database,
    encoding,
    failure::Failure,
    pool::Session,
    rehearsal::rehearse,
    schema::{Schema, placeholders},
};
use crate::{
    error::{Error, ErrorKind, Result},
    runtime::purge_progress::report_purged,
};

/// The rows per statement. SQL Server allows 2,100 parameters, and locks the table from 5,000 rows.
pub(super) const SLICE: usize = 500;
const MAX_NAME: usize = 50;

/// Displays as its name.
pub(super) struct Table<C> {
    pub(super) database: Database<C>,
    name: Arc<str>,
    schema: &'static Schema,
    rehearsed: Arc<OnceCell<()>>,
}

impl<C: Connection> Table<C> {
    pub(super) fn new(database: Database<C>, schema: &'static Schema) -> Self {
        Self { database, name: schema.default_name.into(), schema, rehearsed: Arc::default() }
    }

    pub(super) fn named(self, name: &str) -> Result<Self> {
        let is_identifier = |part: &str| {
            part.len() <= MAX_NAME
                && part.starts_with(|c: char| c.is_ascii_alphabetic())
                && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        if !name.splitn(2, '.').all(is_identifier) {
            let text = format!(
                "cannot use {name:?} as a table name: write TABLE or SCHEMA.TABLE, each with up to \
                 {MAX_NAME} letters, digits and underscores, starting with a letter"
            );
            return Err(Error::new(ErrorKind::Config, text));
        }
        Ok(Self { name: name.into(), rehearsed: Arc::default(), ..self })
    }

    pub(super) fn statements(&self) -> Vec<String> {
        self.schema.statements(&self.name, &self.database).into()
    }

    pub(super) async fn check(&self) -> Result<()> {
        // Boxed, so that the future of every call does not carry room for it.
        let rehearse = || Box::pin(rehearse(&self.database, &self.name, self.schema));
        self.rehearsed.get_or_try_init(rehearse).await.copied()
    }

    pub(super) fn is_checked(&self) -> bool {
        self.rehearsed.initialized()
    }

    pub(super) async fn create_if_absent(&self) -> Result<()> {
        match self.check().await {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            checked => return checked,
        }
        let [table, index] = self.schema.statements(&self.name, &self.database);
        let mut transaction = self.database.begin().await?;
        if let Err(refusal) = transaction.execute(&table, &[]).await {
            transaction.rollback().await?;
            // Not every database has `IF NOT EXISTS`, and another replica may have been faster.
            return self.check().await.map_err(|error| match error.kind() {
                ErrorKind::NotFound => {
                    Error::new(ErrorKind::Config, format!("cannot create table {self}: {refusal}"))
                }
                _ => error,
            });
        }
        transaction.execute(&index, &[]).await?;
        transaction.commit().await?;
        self.check().await
    }

    pub(super) async fn session(&self) -> Result<Session<C>> {
        self.check().await?;
        self.database.session().await.map_err(self.failed("reach"))
    }

    pub(super) fn failed(&self, verb: &str) -> impl FnOnce(Failure) -> Error {
        move |failure| failure.during(&format!("{verb} table {self}"))
    }

    pub(super) async fn execute(&self, sql: &str, values: &[Value]) -> Result<u64> {
        let session = self.session().await?;
        let changed = session.execute(sql, values).await.map_err(self.failed("update"))?;
        session.release();
        Ok(changed)
    }

    pub(super) async fn query<const N: usize>(
        &self,
        sql: &str,
        values: &[Value],
    ) -> Result<Vec<[String; N]>> {
        let session = self.session().await?;
        let rows = session.query(sql, values).await.map_err(self.failed("read"))?;
        session.release();
        rows.into_iter().map(encoding::to_columns).collect()
    }

    /// Returns up to `limit` rows of a query, in the order of the index.
    pub(super) async fn first<const N: usize>(
        &self,
        limit: usize,
        sql: &str,
        values: &[Value],
    ) -> Result<Vec<[String; N]>> {
        // The standard's clause takes neither zero nor, on some databases, more than 31 bits.
        if limit == 0 {
            return Ok(Vec::new());
        }
        let limit = (self.database.limit_clause)(limit.min(i32::MAX as usize));
        self.query(&format!("{sql} ORDER BY {} {limit}", self.schema.index), values).await
    }

    /// Runs a statement that ends in a condition, on the rows with these stored ids.
    pub(super) async fn execute_on(
        &self,
        ids: &[String],
        sql: &str,
        values: &[Value],
    ) -> Result<u64> {
        let mut changed = 0;
        for ids in ids.chunks(SLICE) {
            let (sql, values) = restricted_to(ids, sql, values);
            changed += self.execute(&sql, &values).await?;
        }
        Ok(changed)
    }

    /// Deletes the rows that meet a condition, in slices.
    pub(super) async fn purge(&self, condition: &str, values: &[Value]) -> Result<u64> {
        let select = format!("SELECT id FROM {self} WHERE {condition}");
        // The condition is repeated, because a key may have been claimed again in between.
        let delete = format!("DELETE FROM {self} WHERE {condition}");
        let mut purged = 0;
        loop {
            let ids = self.first::<1>(SLICE, &select, values).await?.into_flattened();
            let removed = self.execute_on(&ids, &delete, values).await?;
            report_purged(removed);
            purged += removed;
            if ids.len() < SLICE {
                return Ok(purged);
            }
        }
    }
}

pub(super) fn restricted_to(ids: &[String], sql: &str, values: &[Value]) -> (String, Vec<Value>) {
    let values = values.iter().cloned().chain(ids.iter().cloned().map(Value::Text));
    (format!("{sql} AND id IN ({})", placeholders(ids.len())), values.collect())
}

impl<C> Clone for Table<C> {
    fn clone(&self) -> Self {
        Self {
            database: self.database.clone(),
            name: Arc::clone(&self.name),
            schema: self.schema,
            rehearsed: Arc::clone(&self.rehearsed),
        }
    }
}

impl<C> fmt::Display for Table<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
