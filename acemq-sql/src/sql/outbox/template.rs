//! The text of an `INSERT` for one outbox record or for many.

use std::{fmt::Write as _, sync::Arc};

use crate::sql::statement::Statement;

/// An insert of any number of rows.
///
/// Unless its time is explicit, a row gets the statement's time plus its position in microseconds.
/// Inserting a row takes longer than that, so the next statement starts later.
#[derive(Debug)]
pub(crate) struct Template {
    /// The complete statement for one row.
    pub(super) one: Arc<str>,
    many: Many,
}

/// How a statement takes the values of several rows.
#[derive(Debug)]
enum Many {
    /// Each row has its own placeholders, so the text varies and is not worth caching.
    #[cfg(any(feature = "_mysql", feature = "sqlite"))]
    Rows { head: String, row: String, tail: String, is_numbered: bool },
    /// One array for each column, so that one prepared statement serves any number of rows.
    #[cfg(feature = "_postgres")]
    Arrays(Arc<str>),
}

impl Template {
    /// `head`, then `row` for each record, then `tail`. A row has `?` for each value and `#` for its
    /// position.
    ///
    /// Several rows get placeholders `$1`, `$2`, … only if `is_numbered`. SQLite finds each of those
    /// by a linear search.
    #[cfg(any(feature = "_mysql", feature = "sqlite"))]
    pub(crate) fn of_rows(head: String, row: &str, tail: &str, is_numbered: bool) -> Self {
        let one = format!("{head}{}{tail}", numbered(&row.replace('#', "0"), "$", 1)).into();
        let (row, tail) = (row.to_owned(), tail.to_owned());
        Self { one, many: Many::Rows { head, row, tail, is_numbered } }
    }

    /// `head`, then the `columns` of each record, then `tail`. The columns have `?` for each value and
    /// `#` for the row's position.
    #[cfg(feature = "_postgres")]
    pub(crate) fn of_arrays(head: &str, columns: &str, tail: &str) -> Self {
        let one = numbered(&columns.replace('#', "0"), "$", 1);
        let each = numbered(&columns.replace('#', "(position - 1)"), "value", 1);
        let list = vec!["?"; columns.matches('?').count()].join(", ");
        let (arrays, names) = (numbered(&list, "$", 1), numbered(&list, "value", 1));
        let many = format!(
            "{head} SELECT {each} FROM unnest({arrays}) WITH ORDINALITY AS records ({names}, position) \
             ORDER BY position{tail}"
        );
        Self { one: format!("{head} VALUES ({one}){tail}").into(), many: Many::Arrays(many.into()) }
    }

    /// `rows` has the values of at least one row.
    pub(super) fn statement(&self, rows: Vec<Vec<String>>) -> Statement {
        if rows.len() == 1 {
            return rows.into_iter().flatten().fold(Statement::new(&self.one), Statement::text);
        }
        match &self.many {
            #[cfg(any(feature = "_mysql", feature = "sqlite"))]
            Many::Rows { head, row, tail, is_numbered } => {
                let at = |(position, values): (usize, &Vec<String>)| {
                    let row = row.replace('#', &position.to_string());
                    if *is_numbered {
                        numbered(&row, "$", position * values.len() + 1)
                    } else {
                        row
                    }
                };
                let list: Vec<String> = rows.iter().enumerate().map(at).collect();
                let statement = Statement::new(&format!("{head}{}{tail}", list.join(", ")).into());
                rows.into_iter().flatten().fold(statement.uncached(), Statement::text)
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

/// Replaces each `?` with `prefix` and a number, counting from `first`.
fn numbered(sql: &str, prefix: &str, first: usize) -> String {
    let mut parts = sql.split('?');
    let mut text = String::from_iter(parts.next());
    for (part, number) in parts.zip(first..) {
        _ = write!(text, "{prefix}{number}{part}");
    }
    text
}
