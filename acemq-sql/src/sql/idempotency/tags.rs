//! Writing the message types of several keys in one statement.

use std::collections::BTreeMap;

use acemq::idempotency::TypedKey;

use crate::sql::statement::Statement;

/// A placeholder for the [tag](TypedKey::tag) of the key in `message_id`.
pub(crate) const TAG: &str = "<tag>";

/// Replaces [`TAG`], and appends its values. `is_listed` tests whether `message_id` is in `$1`.
pub(crate) fn with_tags<'k>(
    mut statement: Statement,
    is_listed: &str,
    keys: impl IntoIterator<Item = &'k TypedKey>,
) -> Statement {
    let mut by_tag = BTreeMap::<_, Vec<_>>::new();
    for (tag, key) in keys.into_iter().filter_map(|key| Some((key.tag()?, key.key()))) {
        by_tag.entry(tag).or_default().push(key.to_owned());
    }
    let mut cases = String::new();
    for (tag, keys) in by_tag {
        let list = statement.values.len() + 1;
        let condition = is_listed.replace("$1", &format!("${list}"));
        cases += &format!(" WHEN {condition} THEN ${}", list + 1);
        statement = statement.list(keys).text(tag);
    }
    let tag = if cases.is_empty() { "NULL".to_owned() } else { format!("CASE{cases} END") };
    statement.sql = statement.sql.replace(TAG, &tag).into();
    statement
}
