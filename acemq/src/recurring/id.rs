//! The ids of occurrences, such as `renewals@2027-03-01T02:00:00Z`. They sort by time.

use std::time::SystemTime;

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// The last time that an id can hold.
const LAST: &str = "9999-12-31T23:59:59Z";
/// An outbox id has at most 64 bytes.
const MAX_NAME: usize = 64 - "@".len() - LAST.len();

pub(super) fn check_name(name: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    if (1..=MAX_NAME).contains(&name.len()) && name.bytes().all(is_plain) {
        return Ok(());
    }
    Err(format!(
        "its name is part of each message id; use 1 to {MAX_NAME} ASCII letters, digits, dots, \
         dashes and underscores"
    ))
}

/// The id of the occurrence in the second of `due`.
pub(super) fn of(name: &str, due: SystemTime) -> String {
    let time = OffsetDateTime::from(due).truncate_to_second().format(&Rfc3339);
    format!("{name}@{}", time.as_deref().unwrap_or(LAST))
}

pub(super) fn last(name: &str) -> String {
    format!("{name}@{LAST}")
}

/// The time in an id, or `None` if it is not an occurrence of this name.
pub(super) fn due(name: &str, id: &str) -> Option<SystemTime> {
    let time = id.strip_prefix(name)?.strip_prefix('@')?;
    OffsetDateTime::parse(time, &Rfc3339).ok().map(SystemTime::from)
}
