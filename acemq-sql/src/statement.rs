//! SQL statements and their parameters.

use std::sync::Arc;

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

    pub(crate) fn list(self, values: Vec<String>) -> Self {
        self.value(Value::List(values))
    }

    pub(crate) fn value(mut self, value: Value) -> Self {
        self.values.push(value);
        self
    }
}

/// Replaces each `$1`, `$2`, … with the text that `put` appends for its number.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) fn fill(sql: &str, mut put: impl FnMut(usize, &mut String)) -> String {
    let mut parts = sql.split('$');
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.bytes().take_while(u8::is_ascii_digit).count();
        let (number, rest) = part.split_at(digits);
        put(number.parse().unwrap_or_default(), &mut filled);
        filled.push_str(rest);
    }
    filled
}
