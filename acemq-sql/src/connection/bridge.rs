//! Translates our statements for a driver, and its errors into sqlx's.

use std::{borrow::Cow, error::Error as StdError, fmt, io};

use acemq::BoxError;
use futures_util::future::BoxFuture;
use sqlx::error::{DatabaseError, ErrorKind};

use crate::{
    database::{
        driver::Execute,
        fault::causes,
        query::{Query, Row},
    },
    sql::statement::{Planned, Statement, Value, fill},
};

/// [`Execute`] as a trait object, in the stores' terms.
pub trait Bridge: Send {
    fn script<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, sqlx::Result<()>>;
    fn run_statement(&mut self, statement: Statement) -> BoxFuture<'_, sqlx::Result<u64>>;
    fn fetch_statement(&mut self, statement: Statement) -> BoxFuture<'_, sqlx::Result<Vec<Row>>>;
}

impl<T: Execute> Bridge for T {
    fn script<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, sqlx::Result<()>> {
        Box::pin(async move {
            check_open(self)?;
            self.run_script(sql).await.map_err(to_sqlx::<T>)
        })
    }

    fn run_statement(&mut self, statement: Statement) -> BoxFuture<'_, sqlx::Result<u64>> {
        Box::pin(async move {
            check_open(self)?;
            self.run_query(TextStatement::new(statement).query()).await.map_err(to_sqlx::<T>)
        })
    }

    fn fetch_statement(&mut self, statement: Statement) -> BoxFuture<'_, sqlx::Result<Vec<Row>>> {
        Box::pin(async move {
            check_open(self)?;
            self.fetch_rows(TextStatement::new(statement).query()).await.map_err(to_sqlx::<T>)
        })
    }
}

fn check_open(transaction: &mut impl Execute) -> sqlx::Result<()> {
    match transaction.transaction_depth() {
        0 => Err(sqlx::Error::config(NoTransaction)),
        _ => Ok(()),
    }
}

/// A statement whose parameters are all text, which its SQL casts.
struct TextStatement {
    sql: String,
    values: Vec<String>,
    is_cacheable: bool,
}

impl TextStatement {
    fn new(Statement { sql, values, planned }: Statement) -> Self {
        let sql = fill(&sql, |number, sql| {
            sql.push_str(&match values.get(number.wrapping_sub(1)) {
                Some(Value::Integer(_)) => format!("(${number}::bigint)"),
                Some(Value::List(_)) => format!("(${number}::text[])"),
                Some(Value::Text(_)) | None => format!("${number}"),
            });
        });
        let values = values.into_iter().map(|value| match value {
            Value::Text(text) => text,
            Value::Integer(integer) => integer.to_string(),
            Value::List(list) => array_literal(&list),
        });
        Self { sql, values: values.collect(), is_cacheable: planned == Planned::Cached }
    }

    fn query(&self) -> Query<'_> {
        Query { sql: &self.sql, values: &self.values, is_cacheable: self.is_cacheable }
    }
}

fn array_literal(list: &[String]) -> String {
    let quoted = |text: &String| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    format!("{{{}}}", list.iter().map(quoted).collect::<Vec<_>>().join(","))
}

/// An error without a SQLSTATE counts as a lost connection, because the server may have run the
/// statement.
pub(crate) fn to_sqlx<T: Execute>(error: BoxError) -> sqlx::Error {
    let mut message = String::new();
    for cause in causes(&*error) {
        // Further lines can quote a row, with its message body.
        let text = cause.to_string();
        let line = text.lines().next().unwrap_or_default();
        if !message.contains(line) {
            message += if message.is_empty() { "" } else { ": " };
            message += line;
        }
    }
    match causes(&*error).find_map(T::sqlstate) {
        Some(code) => sqlx::Error::Database(Box::new(Refusal { code, message })),
        None => sqlx::Error::Io(io::Error::other(message)),
    }
}

/// A driver's error that has a SQLSTATE.
#[derive(Debug)]
pub(crate) struct Refusal {
    code: String,
    message: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl StdError for Refusal {}

impl DatabaseError for Refusal {
    fn message(&self) -> &str {
        &self.message
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        Some(Cow::Borrowed(&self.code))
    }

    fn as_error(&self) -> &(dyn StdError + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn StdError + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> BoxError {
        self
    }

    fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }
}

/// The client's connection has no open transaction.
#[derive(Debug)]
pub(crate) struct NoTransaction;

impl fmt::Display for NoTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the connection has no open PostgreSQL transaction")
    }
}

impl StdError for NoTransaction {}

impl Bridge for NoTransaction {
    fn script<'a>(&'a mut self, _: &'a str) -> BoxFuture<'a, sqlx::Result<()>> {
        Box::pin(async { Err(sqlx::Error::config(Self)) })
    }

    fn run_statement(&mut self, _: Statement) -> BoxFuture<'_, sqlx::Result<u64>> {
        Box::pin(async { Err(sqlx::Error::config(Self)) })
    }

    fn fetch_statement(&mut self, _: Statement) -> BoxFuture<'_, sqlx::Result<Vec<Row>>> {
        Box::pin(async { Err(sqlx::Error::config(Self)) })
    }
}
