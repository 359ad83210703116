//! The text of an `INSERT` for one outbox record or for many.

use std::{fmt::Write as _, sync::Arc};

use crate::sql::statement::Statement;

/// An insert of any number of rows. The text of a row has `?` for each value and `#` for its position.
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
    /// A list of rows, whose values the dialect inlines. A row is `untimed` if its last value, the
    /// explicit time, is empty. With one text for both, the server would convert each time to text and back.
    #[cfg(feature = "_mysql")]
    Inlined { head: String, timed: String, untimed: String },
    /// A list of rows with anonymous parameters. SQLite finds each numbered one by a linear search.
    #[cfg(feature = "sqlite")]
    Anonymous { head: String, row: String, tail: String },
    /// One array for each column, so that one prepared statement serves any number of rows.
    #[cfg(feature = "_postgres")]
    Arrays(Arc<str>),
}

impl Template {
    /// `head`, then `row` for a single record, or `timed` or `untimed` for each of several.
    #[cfg(feature = "_mysql")]
    pub(crate) fn inlined(head: String, row: &str, timed: String, untimed: String) -> Self {
        let one = format!("{head}{}", first_row(row)).into();
        Self { one, many: Many::Inlined { head, timed, untimed } }
    }

    /// `head`, then `row` for each record, then `tail`.
    #[cfg(feature = "sqlite")]
    pub(crate) fn anonymous(head: String, row: &str, tail: &str) -> Self {
        let one = format!("{head}{}{tail}", first_row(row)).into();
        Self { one, many: Many::Anonymous { head, row: row.to_owned(), tail: tail.to_owned() } }
    }

    /// `head`, then the `columns` of each record, then `tail`.
    #[cfg(feature = "_postgres")]
    pub(crate) fn arrays(head: &str, columns: &str, tail: &str) -> Self {
        let one = first_row(columns);
        let each = numbered(&columns.replace('#', "(position - 1)"), "value", 1);
        let list = vec!["?"; columns.matches('?').count()].join(", ");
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
            Many::Inlined { timed, untimed, .. } => timed.len().max(untimed.len()) as u64,
            #[cfg(feature = "sqlite")]
            Many::Anonymous { .. } => 0,
            #[cfg(feature = "_postgres")]
            Many::Arrays(_) => 0,
        }
    }

    /// `rows` has the values of at least one row.
    pub(super) fn statement(&self, rows: Vec<Vec<String>>) -> Statement {
        if rows.len() == 1 {
            return with_values(Statement::new(&self.one), rows);
        }
        match &self.many {
            #[cfg(feature = "_mysql")]
            Many::Inlined { head, timed, untimed } => {
                let at = |(position, values): (usize, &Vec<String>)| {
                    let row =
                        if values.last().is_some_and(String::is_empty) { untimed } else { timed };
                    numbered(
                        &row.replace('#', &position.to_string()),
                        "$",
                        position * values.len() + 1,
                    )
                };
                let list: Vec<String> = rows.iter().enumerate().map(at).collect();
                with_values(Statement::new(&format!("{head}{}", list.join(", ")).into()), rows)
            }
            #[cfg(feature = "sqlite")]
            Many::Anonymous { head, row, tail } => {
                let at = |position: usize| row.replace('#', &position.to_string());
                let list: Vec<String> = (0..rows.len()).map(at).collect();
                let sql = format!("{head}{}{tail}", list.join(", ")).into();
                // The text varies with the number of rows, so it would only evict other statements.
                with_values(Statement::new(&sql).uncached(), rows)
            }
            #[cfg(feature = "_postgres")]
            Many::Arrays(sql) => {
                let mut columns = vec![Vec::new(); rows.first().map_or(0, Vec::len)];
                for row in rows {
                    columns.iter_mut().zip(row).for_each(|(column, value)| column.push(value));
                }
                columns.into_iter().fold(Statement::new(sql), Statement::list)
            }
        }
    }
}

pub(super) fn with_values(statement: Statement, rows: Vec<Vec<String>>) -> Statement {
    rows.into_iter().flatten().fold(statement, Statement::text)
}

fn first_row(row: &str) -> String {
    numbered(&row.replace('#', "0"), "$", 1)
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
