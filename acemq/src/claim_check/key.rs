//! Key validation.

use crate::error::{Error, ErrorKind, Result};

const MAX_KEY_LEN: usize = 128;

/// The suffix of a file that is still being written.
pub(super) const PARTIAL: &str = ".partial";

/// Whether `text` is a valid key. The alphabet excludes path separators and URL syntax.
pub(super) fn is_key(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.len() <= MAX_KEY_LEN
        && bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte))
}

/// Rejects an invalid key.
pub(super) fn check(text: &str) -> Result<()> {
    if is_key(text) {
        return Ok(());
    }
    Err(Error::new(
        ErrorKind::Decode,
        format!(
            "cannot look up a claim check: invalid key {}; expected 1 to {MAX_KEY_LEN} letters, \
             digits, '.', '_' or '-', starting with a letter or digit",
            display(text)
        ),
    ))
}

/// Like [`check`], and also rejects the name of an incomplete file.
pub(super) fn check_complete(key: &str) -> Result<()> {
    check(key)?;
    // Some file systems ignore case and trailing dots.
    if key.trim_end_matches('.').to_ascii_lowercase().ends_with(PARTIAL) {
        let text = format!("cannot look up a claim check: {key:?} names an incomplete write");
        return Err(Error::new(ErrorKind::Decode, text));
    }
    Ok(())
}

/// Quotes, escapes and truncates untrusted text for an error message.
pub(super) fn display(text: &str) -> String {
    let start: String = text.chars().take(MAX_KEY_LEN).collect();
    let cut = if start.len() < text.len() { "…" } else { "" };
    format!("{start:?}{cut}")
}
