//! SQL statements and their parameters.

use std::{fmt, sync::Arc, time::SystemTime};

/// The encoding of parameters on one database.
pub trait Parameters {
    /// Formats a time as a statement parameter.
    fn time(time: SystemTime) -> String;

    /// The size of a parameter on the wire.
    fn sent_bytes(value: &str) -> u64 {
        value.len() as u64
    }
}

#[derive(Clone, Debug)]
pub enum Value {
    Text(String),
    Integer(i64),
    List(Vec<String>),
}

/// SQL, with a placeholder `$1`, `$2`, … for each value.
#[derive(Clone, Debug)]
pub struct Statement {
    pub(crate) sql: Arc<str>,
    pub(crate) values: Vec<Value>,
    pub(crate) planned: Planned,
}

/// The protocol by which a statement is sent and planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Planned {
    /// Prepared and cached by the connection. Unsuitable if the best plan depends on the values or
    /// the table's size, because a plan for an empty table would be kept.
    Cached,
    /// Prepared for each execution. This may take two round trips, so behind a pooler it is safe
    /// only in a transaction.
    Uncached,
    /// Sent in one round trip, with the values inlined if the database allows it.
    Inlined,
}

impl Statement {
    pub(crate) fn new(sql: &Arc<str>) -> Self {
        Self { sql: Arc::clone(sql), values: Vec::new(), planned: Planned::Cached }
    }

    /// Only for statements that run in a transaction.
    #[cfg(feature = "sqlite")]
    pub(crate) fn uncached(mut self) -> Self {
        self.planned = Planned::Uncached;
        self
    }

    pub(crate) fn inlined(mut self) -> Self {
        self.planned = Planned::Inlined;
        self
    }

    /// Replaces `Cached` with `fallback` if statements cannot be cached.
    pub(crate) fn or_uncached(mut self, can_cache: bool, fallback: Planned) -> Self {
        if !can_cache && self.planned == Planned::Cached {
            self.planned = fallback;
        }
        self
    }

    pub(crate) fn text(self, value: impl Into<String>) -> Self {
        self.value(Value::Text(value.into()))
    }

    pub(crate) fn integer(self, value: i64) -> Self {
        self.value(Value::Integer(value))
    }

    /// A limit of rows or bytes, which saturates.
    pub(crate) fn limit(self, limit: impl TryInto<i64>) -> Self {
        self.integer(limit.try_into().unwrap_or(i64::MAX))
    }

    pub(crate) fn list(self, values: Vec<String>) -> Self {
        self.value(Value::List(values))
    }

    pub(crate) fn value(mut self, value: Value) -> Self {
        self.values.push(value);
        self
    }
}

/// SQL with one part that is known only when it runs.
pub(crate) struct PartialSql {
    /// Stands for the part in the snapshots.
    example: &'static str,
    complete: Box<dyn Fn(&str) -> String + Send + Sync>,
}

impl PartialSql {
    pub(crate) fn new(
        example: &'static str,
        complete: impl Fn(&str) -> String + Send + Sync + 'static,
    ) -> Self {
        Self { example, complete: Box::new(complete) }
    }

    pub(crate) fn with(&self, part: &str) -> String {
        (self.complete)(part)
    }
}

impl fmt::Debug for PartialSql {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with(self.example).fmt(f)
    }
}

/// A statement that changes a limited number of rows.
#[derive(Debug)]
pub struct Batch {
    pick: Option<Arc<str>>,
    change: Arc<str>,
}

impl Batch {
    /// A single statement, whose `$1` is the row limit.
    #[cfg(any(feature = "_postgres", feature = "sqlite"))]
    pub(crate) fn at_once(change: String) -> Self {
        Self { pick: None, change: change.into() }
    }

    /// Two statements, for a database on which a single one would wait for row locks. `pick`
    /// selects up to `$1` ids, and `change` takes them as its `$1`.
    #[cfg(feature = "_mysql")]
    pub(crate) fn picked(pick: String, change: String) -> Self {
        Self { pick: Some(pick.into()), change: change.into() }
    }

    pub(crate) fn pick(&self, limit: i64) -> Option<Statement> {
        let pick = self.pick.as_ref()?;
        Some(Statement::new(pick).inlined().integer(limit))
    }

    pub(crate) fn change(&self, target: Value) -> Statement {
        Statement::new(&self.change).inlined().value(target)
    }
}

/// A claim in a single statement, or a query for the ids that a second statement leases.
#[derive(Debug)]
pub enum ClaimQuery {
    #[cfg(feature = "_postgres")]
    AtOnce(Arc<str>),
    Picked(Arc<str>),
}

/// Replaces each `$1`, `$2`, … with the text that `put` appends for its number. The `$` of a JSON
/// path stays.
#[cfg(any(feature = "_mysql", feature = "_postgres"))]
pub(crate) fn fill(sql: &str, mut put: impl FnMut(usize, &mut String)) -> String {
    let mut parts = sql.split('$');
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.bytes().take_while(u8::is_ascii_digit).count();
        let (number, rest) = part.split_at(digits);
        match number.parse() {
            Ok(number) => put(number, &mut filled),
            Err(_) => filled.push('$'),
        }
        filled.push_str(rest);
    }
    filled
}
