//! Inlines values into SQL text.

use crate::sql::statement::{Statement, Value, fill};

/// A placeholder between backticks stands for an identifier.
pub(super) fn with_values(statement: &Statement) -> String {
    fill(&statement.sql, |number, sql| match statement.values.get(number.wrapping_sub(1)) {
        Some(Value::Text(name)) if sql.ends_with('`') => sql.push_str(&name.replace('`', "``")),
        Some(Value::Text(text)) => put(sql, text),
        Some(Value::Integer(integer)) => sql.push_str(&integer.to_string()),
        Some(Value::List(list)) => {
            sql.push_str(&list.iter().map(|text| literal(text)).collect::<Vec<_>>().join(", "));
        }
        // A missing value makes the server reject the statement.
        None => sql.push('?'),
    })
}

/// Converts `$n` placeholders to `?`.
pub(super) fn with_question_marks(sql: &str) -> String {
    fill(sql, |_, sql| sql.push('?'))
}

/// The maximum size of a literal's prefix and quotes.
const LITERAL: usize = "_utf8mb4 x''".len();

/// Quotes text safely in every SQL mode and character set: plain text as is, anything else in
/// hexadecimal.
pub(super) fn literal(text: &str) -> String {
    let mut literal = String::new();
    put(&mut literal, text);
    literal
}

/// Appends a [`literal`].
fn put(sql: &mut String, text: &str) {
    if is_plain(text) {
        return sql.extend(["'", text, "'"]);
    }
    sql.reserve(2 * text.len() + LITERAL);
    sql.push_str("_utf8mb4 x'");
    for byte in text.bytes() {
        for half in [byte >> 4, byte & 0xf] {
            sql.push(char::from(b"0123456789abcdef"[usize::from(half)]));
        }
    }
    sql.push('\'');
}

/// An upper bound on the size of [`literal`].
pub(super) fn literal_size(text: &str) -> usize {
    LITERAL + if is_plain(text) { text.len() } else { 2 * text.len() }
}

/// Whether the text needs no escaping under any settings.
fn is_plain(text: &str) -> bool {
    let is_printable = |byte: u8| byte.is_ascii_graphic() | byte.is_ascii_whitespace();
    let is_plain = |byte: u8| is_printable(byte) & (byte != b'\'') & (byte != b'\\');
    // Without an early exit, the compiler checks many bytes at once.
    text.bytes().fold(true, |all, byte| all & is_plain(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_escapes_any_text() {
        assert_eq!(literal("order.placed {\"n\": 1}"), "'order.placed {\"n\": 1}'");
        assert_eq!(literal(""), "''");
        for (text, hexadecimal) in
            [("'", "27"), ("\\", "5c"), ("a\0", "6100"), ("ü", "c3bc"), ("\u{1a}", "1a")]
        {
            assert_eq!(literal(text), format!("_utf8mb4 x'{hexadecimal}'"));
            assert_eq!(literal_size(text), literal(text).len());
        }
        assert!(literal_size("plain") >= literal("plain").len());
    }

    #[test]
    fn placeholders_are_substituted_once_by_number() {
        let sql = "a = $2 AND b IN ($1) AND c > $3 OR a = $2".into();
        let statement =
            Statement::new(&sql).list(vec!["x".into(), "$2".into()]).text("$1").integer(-7);
        assert_eq!(with_values(&statement), "a = '$1' AND b IN ('x', '$2') AND c > -7 OR a = '$1'");
        assert_eq!(with_question_marks("($1, $2, 0)"), "(?, ?, 0)");
    }
}
