//! The text of an `INSERT` for one outbox record or for many.

use std::{fmt::Write as _, sync::Arc};

use super::new_row::NewRow;
use crate::sql::statement::{Parameters, Statement};

/// The text of the row at a position, with `?` for each value.
#[cfg(any(feature = "_mysql", feature = "sqlite"))]
type RowSql = fn(position: usize) -> String;

/// An insert of any number of rows.
///
/// Unless its time is explicit, a row gets the statement's time plus its position in microseconds.
/// Inserting a row takes longer than that, so the next statement starts later.
#[derive(Debug)]
pub(crate) struct Template {
    /// The complete statement for one row.
    pub(crate) one: Arc<str>,
    many: Many,
}

/// How a statement takes the values of several rows.
#[derive(Debug)]
enum Many {
    /// A list of rows, whose values the dialect inlines. A row is `untimed` if it takes the database's
    /// time. With one text for both, the server would convert each time to text and back.
    #[cfg(feature = "_mysql")]
    Inlined { head: String, timed: RowSql, untimed: RowSql, row_bytes: u64 },
    /// A list of rows with anonymous parameters. SQLite finds each numbered one by a linear search.
    #[cfg(feature = "sqlite")]
    Anonymous { head: String, row: RowSql, tail: String },
    /// One array for each column, so that one prepared statement serves any number of rows.
    #[cfg(feature = "_postgres")]
    Arrays(Arc<str>),
}

impl Template {
    /// `head`, then `row` for a single record, or `timed` or `untimed` for each of several.
    #[cfg(feature = "_mysql")]
    pub(crate) fn inlined(head: String, row: &str, timed: RowSql, untimed: RowSql) -> Self {
        let one = format!("{head}{}", single_row(row)).into();
        let row_bytes = timed(0).len().max(untimed(0).len()) as u64;
        Self { one, many: Many::Inlined { head, timed, untimed, row_bytes } }
    }

    /// `head`, then `row` for each record, then `tail`.
    #[cfg(feature = "sqlite")]
    pub(crate) fn anonymous(head: String, row: RowSql, tail: &str) -> Self {
        let one = format!("{head}{}{tail}", single_row(&row(0))).into();
        Self { one, many: Many::Anonymous { head, row, tail: tail.to_owned() } }
    }

    /// `head`, then the `columns` of the record at each position, then `tail`.
    #[cfg(feature = "_postgres")]
    pub(crate) fn arrays(head: &str, columns: impl Fn(&str) -> String, tail: &str) -> Self {
        let first = columns("0");
        let one = single_row(&first);
        let each = numbered(&columns("(position - 1)"), "value", 1);
        let list = vec!["?"; first.matches('?').count()].join(", ");
        let (arrays, names) = (numbered(&list, "$", 1), numbered(&list, "value", 1));
        let many = format!(
            "{head} SELECT {each} FROM unnest({arrays}) WITH ORDINALITY AS records ({names}, position) \
             ORDER BY position{tail}"
        );
        Self { one: format!("{head} VALUES ({one}){tail}").into(), many: Many::Arrays(many.into()) }
    }

    /// An upper bound on the text that each row adds to a statement whose size is limited.
    pub(super) fn bytes_per_row(&self) -> u64 {
        match &self.many {
            // The values are counted by themselves, so their `?` make up for a position and a comma.
            #[cfg(feature = "_mysql")]
            Many::Inlined { row_bytes, .. } => *row_bytes,
            #[cfg(feature = "sqlite")]
            Many::Anonymous { .. } => 0,
            #[cfg(feature = "_postgres")]
            Many::Arrays(_) => 0,
        }
    }

    /// The insert of several rows.
    pub(super) fn statement<P: Parameters>(&self, rows: Vec<NewRow<'_>>) -> Statement {
        match &self.many {
            #[cfg(feature = "_mysql")]
            Many::Inlined { head, timed, untimed, .. } => {
                let mut sql = head.clone();
                let mut values = Vec::new();
                for (position, row) in rows.into_iter().enumerate() {
                    let is_untimed = matches!(row.when, super::new_row::When::Now);
                    let text = if is_untimed { untimed(position) } else { timed(position) };
                    let separator = if position == 0 { "" } else { ", " };
                    // Numbered by the values, because an untimed row's text skips its last one.
                    sql.extend([separator, &numbered(&text, "$", values.len() + 1)]);
                    values.extend(row.into_values::<P>());
                }
                values.into_iter().fold(Statement::new(&sql.into()), Statement::text)
            }
            #[cfg(feature = "sqlite")]
            Many::Anonymous { head, row, tail } => {
                let list: Vec<String> = (0..rows.len()).map(row).collect();
                let sql = format!("{head}{}{tail}", list.join(", ")).into();
                // The text varies with the number of rows, so it would only evict other statements.
                with_values::<P>(Statement::new(&sql).uncached(), rows)
            }
            #[cfg(feature = "_postgres")]
            Many::Arrays(sql) => {
                let mut columns = Vec::new();
                for values in rows.into_iter().map(NewRow::into_values::<P>) {
                    columns.resize_with(values.len(), Vec::new);
                    columns.iter_mut().zip(values).for_each(|(column, value)| column.push(value));
                }
                columns.into_iter().fold(Statement::new(sql), Statement::list)
            }
        }
    }
}

pub(super) fn with_values<'r, P: Parameters>(
    statement: Statement,
    rows: impl IntoIterator<Item = NewRow<'r>>,
) -> Statement {
    rows.into_iter().flat_map(NewRow::into_values::<P>).fold(statement, Statement::text)
}

/// Numbers the values of a statement's only row.
pub(crate) fn single_row(row: &str) -> String {
    numbered(row, "$", 1)
}

/// Replaces each `?` with `prefix` and a number, counting from `first`.
fn numbered(sql: &str, prefix: &str, first: usize) -> String {
    let mut parts = sql.split('?');
    let mut text = String::from_iter(parts.next());
    for (part, number) in parts.zip(first..) {
        _ = write!(text, "{prefix}{number}{part}");
    }
    text
}
