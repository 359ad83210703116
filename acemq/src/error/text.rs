//! Errors and panics as text, for logs and dead-letter reasons.

/// An error with its causes, on one line.
pub(crate) fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        // Some errors repeat their cause in their own text.
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        next = cause.source();
        if next.is_none() {
            remove_postgres_source_line(&mut text, cause);
        }
    }
    if text.is_empty() { "no reason given".to_owned() } else { text }
}

/// sqlx ends a PostgreSQL error with a line number from the server's C source, which reads like one
/// of the statement. This crate cannot name sqlx's type, so its `Debug` form identifies it.
fn remove_postgres_source_line(text: &mut String, cause: &dyn std::error::Error) {
    let Some((message, line)) = text.rsplit_once(" at line ") else { return };
    let fields = format!("{cause:?}");
    if fields.starts_with("PgDatabaseError") && fields.contains(&format!("line: Some({line})")) {
        text.truncate(message.len());
    }
}

pub(crate) fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no reason given")
}
