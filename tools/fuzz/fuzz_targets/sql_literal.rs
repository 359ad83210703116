//! Inlines a text into a statement, and reads it back by each database's lexical rules.

#![no_main]
#![expect(dead_code, reason = "only the escapers of the included files are used")]

use libfuzzer_sys::fuzz_target;

// Included by path, because these modules are private. They do not need sqlx.
#[path = "../../../acemq-sql/src/dialects/mysql/text.rs"]
mod mysql;
#[path = "../../../acemq-sql/src/dialects/postgres/text.rs"]
mod postgres;
#[path = "../../../acemq-sql/src/sql"]
mod sql {
    pub(crate) mod statement;
}

/// Returns the value of the literal at the start of `sql`, and what follows it.
fn read_postgres(sql: &str) -> Option<(String, &str)> {
    let mut rest = sql.strip_prefix("E'")?.chars();
    let mut value = String::new();
    loop {
        match rest.next()? {
            '\\' => value.push(rest.next().filter(|escaped| *escaped == '\\')?),
            '\'' if rest.as_str().starts_with('\'') => value.push(rest.next()?),
            '\'' => return Some((value, rest.as_str())),
            plain => value.push(plain),
        }
    }
}

/// Like [`read_postgres`]. It refuses what depends on the SQL mode or the character set.
fn read_mysql(sql: &str) -> Option<(String, &str)> {
    let Some(hexadecimal) = sql.strip_prefix("_utf8mb4 x'") else {
        let (value, rest) = sql.strip_prefix('\'')?.split_once('\'')?;
        return (value.is_ascii() && !value.contains(['\\', '\0'])).then(|| (value.into(), rest));
    };
    let (digits, rest) = hexadecimal.split_once('\'')?;
    let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let bytes = (0..digits.len()).step_by(2).map(byte).collect::<Option<_>>()?;
    Some((String::from_utf8(bytes).ok()?, rest))
}

/// Checks that `sql` is each of `separators` after a literal of `text`.
fn check(
    mut sql: &str,
    read: fn(&str) -> Option<(String, &str)>,
    text: &str,
    separators: [&str; 3],
) {
    for separator in separators {
        let (value, rest) = read(sql).expect("a literal");
        assert_eq!(value, text);
        sql = rest.strip_prefix(separator).expect("the statement's own text");
    }
    assert_eq!(sql, "");
}

fuzz_target!(|text: &str| {
    let statement = sql::statement::Statement::new(&"$1 IN ($2)".into());
    let statement = statement.text(text).list(vec![text.into(); 2]);
    check(&mysql::with_values(&statement), read_mysql, text, [" IN (", ", ", ")"]);
    check(
        &postgres::with_values(&statement),
        read_postgres,
        text,
        [" IN (ARRAY[", ",", "]::text[])"],
    );
    assert!(mysql::literal(text).len() <= mysql::literal_size(text));
});
