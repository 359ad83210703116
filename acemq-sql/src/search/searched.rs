//! The table, limits and conditions that all searches share.

use std::time::{Duration, SystemTime};

use acemq::Result;
use futures_util::future::BoxFuture;
use sqlx::Pool;

use crate::{
    connection::rows::Rows,
    database::{DialectOf, SqlDatabase},
    sql::{
        statement::{Parameters, Statement},
        syntax::Syntax,
    },
    store_table::{StoreSql, StoreTable},
};

/// The result of a query. It fails if the table is missing or incompatible, or on a database error.
/// Dropping it changes nothing.
pub type Query<'a, T> = BoxFuture<'a, Result<T>>;

/// A period that includes both ends.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    /// The start.
    pub since: SystemTime,
    /// The end, or `None` for the present.
    pub until: Option<SystemTime>,
}

/// The keys of the rows that may contain a text.
#[derive(Debug, Default)]
pub struct Candidates {
    /// Newest first, except for unpublished records, which are oldest first.
    pub ids: Vec<String>,
    /// Whether a limit has left rows out.
    pub is_partial: bool,
}

/// A table and the timeout of its statements.
pub(crate) struct Searched<DB: SqlDatabase, S: StoreSql<DB>> {
    pub(crate) table: StoreTable<DB, S>,
    timeout: Duration,
}

impl<DB: SqlDatabase, S: StoreSql<DB>> Searched<DB, S> {
    /// `name` is `TABLE` or `SCHEMA.TABLE`.
    pub(crate) fn new(pool: &Pool<DB>, name: &str, timeout: Duration) -> Result<Self> {
        let mut table = StoreTable::new(pool.clone());
        match name.split_once('.') {
            Some((schema, name)) => table.set_schema(schema).and_then(|()| table.set_name(name))?,
            None => table.set_name(name)?,
        }
        Ok(Self { table, timeout })
    }

    /// Runs a statement that starts after its `SELECT`. The server cancels it at the timeout, except
    /// on SQLite.
    pub(crate) async fn select(&self, prelude: &str, query: Statement) -> Result<Rows<DB>> {
        // Zero would disable the timeout.
        let millis = self.timeout.as_millis().clamp(1, i32::MAX as u128);
        let select = match DB::NAME {
            "PostgreSQL" => format!("{prelude}SET LOCAL statement_timeout = {millis}; SELECT"),
            "MySQL" => format!(
                "/*M! SET STATEMENT max_statement_time = {}.{:03} FOR */ \
                 SELECT /*+ MAX_EXECUTION_TIME({millis}) */",
                millis / 1_000,
                millis % 1_000
            ),
            _ => "SELECT".to_owned(),
        };
        let query = Statement { sql: format!("{select} {}", query.sql).into(), ..query };
        self.table.fetch("search", |_| query).await
    }

    /// The first column of a query that has a limit of `limit + 1`.
    pub(crate) async fn first_column(
        &self,
        prelude: &str,
        query: Statement,
        limit: usize,
    ) -> Result<Candidates> {
        let rows = self.select(prelude, query).await?;
        let ids = rows.iter().take(limit).filter_map(|row| row.text(0));
        Ok(Candidates { ids: ids.collect(), is_partial: rows.iter().nth(limit).is_some() })
    }
}

/// The settings under which PostgreSQL follows an index, whatever its statistics say. Only it uses
/// them.
pub(crate) fn prelude<S: Syntax>(syntax: &S) -> String {
    format!("{}{}", syntax.prelude(), S::SCAN)
}

pub(crate) fn query(sql: impl AsRef<str>) -> Statement {
    Statement::new(&sql.as_ref().into())
}

impl Window {
    /// A query whose `$1` and `$2` are the two ends.
    pub(crate) fn query<DB: SqlDatabase>(self, sql: impl AsRef<str>) -> Statement {
        let until = self.until.map_or_else(|| "9999-01-01 00:00:00".to_owned(), time::<DB>);
        query(sql).text(time::<DB>(self.since)).text(until)
    }
}

pub(crate) fn time<DB: SqlDatabase>(time: SystemTime) -> String {
    <DialectOf<DB> as Parameters>::time(time.max(SystemTime::UNIX_EPOCH))
}

/// A condition that holds if a column may contain one of the texts, in any case or JSON escaping.
///
/// Only a run of ASCII letters and digits from each text is compared, so nothing needs quoting.
pub(crate) fn may_contain(columns: &[String], texts: &[String]) -> String {
    let mut conditions = Vec::new();
    for text in texts {
        let runs = text.split(|c: char| !c.is_ascii_alphanumeric());
        // A number is rarer than the name of its field.
        let rarity = |run: &&str| (run.bytes().filter(u8::is_ascii_digit).count() > 2, run.len());
        let run = runs.max_by_key(rarity).unwrap_or_default().to_ascii_lowercase();
        conditions.extend(columns.iter().map(|column| match run.contains('i') {
            // In a Turkish locale, the lower case of `I` has no dot.
            true => format!("lower(replace({column}, 'I', 'i')) LIKE '%{run}%'"),
            false => format!("lower({column}) LIKE '%{run}%'"),
        }));
    }
    if conditions.is_empty() { "FALSE".to_owned() } else { conditions.join(" OR ") }
}

#[cfg(test)]
mod tests {
    use super::may_contain;

    #[test]
    fn may_contain_uses_only_letters_and_digits() {
        for (text, run) in
            [("\"Customer\": 4711", "4711"), ("o'Casey%_\\$1", "casey"), ("東京", ""), ("o-1", "1")]
        {
            let condition = may_contain(&["body".to_owned()], &[text.to_owned()]);
            assert_eq!(condition, format!("lower(body) LIKE '%{run}%'"));
        }
    }
}
