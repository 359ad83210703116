//! Writing the message types of several keys in one statement.

use std::collections::BTreeMap;

use acemq::idempotency::TypedKey;

use crate::sql::statement::{PartialSql, Statement, Value};

/// Stands in the snapshots for the [tag](TypedKey::tag) of the key in `message_id`.
pub(crate) const TAG: &str = "<tag>";

/// Keys, grouped by their tags.
#[derive(Debug)]
pub(crate) struct Tags<'a> {
    is_listed: &'a PartialSql,
    keys: BTreeMap<&'a str, Vec<String>>,
}

impl<'a> Tags<'a> {
    /// `is_listed` tests whether `message_id` is in a list.
    pub(crate) fn new(
        is_listed: &'a PartialSql,
        keys: impl IntoIterator<Item = &'a TypedKey>,
    ) -> Self {
        let mut by_tag = BTreeMap::<_, Vec<_>>::new();
        for (tag, key) in keys.into_iter().filter_map(|key| Some((key.tag()?, key.key()))) {
            by_tag.entry(tag).or_default().push(key.to_owned());
        }
        Self { is_listed, keys: by_tag }
    }

    /// Completes `sql` with each row's tag. The values for that follow the statement's own.
    pub(crate) fn statement(self, sql: &PartialSql, mut values: Vec<Value>) -> Statement {
        let mut cases = String::new();
        for (tag, keys) in self.keys {
            let list = values.len() + 1;
            let condition = self.is_listed.with(&format!("${list}"));
            cases += &format!(" WHEN {condition} THEN ${}", list + 1);
            values.extend([Value::List(keys), Value::Text(tag.to_owned())]);
        }
        let tag = if cases.is_empty() { "NULL".to_owned() } else { format!("CASE{cases} END") };
        Statement { values, ..Statement::new(&sql.with(&tag).into()) }
    }
}
