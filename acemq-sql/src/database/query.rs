//! The statements and rows that pass through a driver.

use uuid::Uuid;

/// The ids of the column types whose binary format is not their text.
const BIGINT: u32 = 20;
const UUID: u32 = 2950;
const JSONB: u32 = 3802;

/// One SQL statement and its parameters.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Query<'q> {
    /// The SQL, with placeholders `$1`, `$2`, ….
    pub sql: &'q str,
    /// Bind each as `text`. They can contain message bodies, so do not log them.
    pub values: &'q [String],
    /// Whether the connection should keep the prepared statement. It is `false` behind a pooler,
    /// and if the SQL or its best plan varies.
    pub is_cacheable: bool,
}

impl std::fmt::Debug for Query<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Query").field("sql", &self.sql).finish_non_exhaustive()
    }
}

/// A row of a result, as the server sent it.
#[derive(Default)]
pub struct Row(Vec<Option<(u32, Vec<u8>)>>);

impl Row {
    /// Appends a column: the OID of its type and its value in PostgreSQL's binary format, or `None`
    /// for null.
    pub fn push(&mut self, column: Option<(u32, &[u8])>) {
        self.0.push(column.map(|(oid, value)| (oid, value.to_vec())));
    }

    /// A column as the simple query protocol would return it.
    pub(crate) fn bytes(&self, column: usize) -> Option<Vec<u8>> {
        let (oid, value) = self.0.get(column)?.as_ref()?;
        Some(match *oid {
            BIGINT => self.integer(column)?.to_string().into_bytes(),
            UUID => Uuid::from_slice(value).ok()?.to_string().into_bytes(),
            // The first byte is the format's version.
            JSONB => value.get(1..)?.to_vec(),
            _ => value.clone(),
        })
    }

    /// Our statements cast every number to `bigint`.
    pub(crate) fn integer(&self, column: usize) -> Option<i64> {
        match self.0.get(column)? {
            Some((BIGINT, value)) => Some(i64::from_be_bytes(value.as_slice().try_into().ok()?)),
            _ => None,
        }
    }
}

impl std::fmt::Debug for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Row").field("columns", &self.0.len()).finish()
    }
}
