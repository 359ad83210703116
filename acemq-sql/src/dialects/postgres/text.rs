//! Inlines values into SQL text for the simple query protocol.

use crate::sql::statement::{Statement, Value, fill};

pub(super) fn with_values(statement: &Statement) -> String {
    fill(&statement.sql, |number, sql| match statement.values.get(number.wrapping_sub(1)) {
        Some(Value::Text(text)) => put(sql, text),
        // Parenthesized, so that a minus sign cannot merge with a preceding operator.
        Some(Value::Integer(integer)) => sql.push_str(&format!("({integer})::bigint")),
        Some(Value::List(list)) => {
            sql.push_str("ARRAY[");
            for (place, text) in list.iter().enumerate() {
                if place > 0 {
                    sql.push(',');
                }
                put(sql, text);
            }
            sql.push_str("]::text[]");
        }
        // A missing value makes the server reject the statement.
        None => sql.push('$'),
    })
}

pub(super) fn literal(text: &str) -> String {
    let mut literal = String::with_capacity(text.len() + 4);
    put(&mut literal, text);
    literal
}

/// Appends a literal that does not depend on `standard_conforming_strings`.
fn put(sql: &mut String, text: &str) {
    sql.push_str("E'");
    for part in text.split_inclusive(['\'', '\\']) {
        sql.push_str(part);
        if let Some(last @ ('\'' | '\\')) = part.chars().last() {
            sql.push(last);
        }
    }
    sql.push('\'');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inlined_values_are_escaped_and_matched_by_number() {
        let sql = "a = $2 AND b = ANY($1) AND c > $3 OR a = $2".into();
        let statement = Statement::new(&sql)
            .list(vec!["it's".into(), "$2".into()])
            .text("a\\' OR true --")
            .integer(-7);
        assert_eq!(
            with_values(&statement),
            r"a = E'a\\'' OR true --' AND b = ANY(ARRAY[E'it''s',E'$2']::text[]) \
              AND c > (-7)::bigint OR a = E'a\\'' OR true --'"
                .replace("\\\n              ", "")
        );
        let none = Statement::new(&"b = ANY($1)".into()).list(Vec::new());
        assert_eq!(with_values(&none), "b = ANY(ARRAY[]::text[])");
    }
}
