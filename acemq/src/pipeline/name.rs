//! Step name validation.

use crate::error::{Error, ErrorKind, Result};

/// Validates a step name. Every AceMQ library uses it as a routing key, a queue suffix and an entry
/// in a comma-separated route.
pub(super) fn check(action: &str, step: &str) -> Result<()> {
    if is_valid(step) {
        return Ok(());
    }
    Err(Error::new(
        ErrorKind::Config,
        format!(
            "cannot {action}: \"{}\" is not a valid step name; use letters, digits, dashes and \
             dots, with a letter or digit first",
            step.escape_debug()
        ),
    ))
}

pub(super) fn is_valid(step: &str) -> bool {
    let mut letters = step.bytes();
    letters.next().is_some_and(|first| first.is_ascii_alphanumeric())
        && letters.all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-'))
}
