//! Key validation.

use crate::error::{Error, ErrorKind, Result};

const LONGEST: usize = 128;

/// The suffix of a file that is still being written.
pub(super) const PARTIAL: &str = ".partial";

/// Whether a text is a key: no path, no empty text, nothing that a file system or a store's
/// address would read in a way of its own.
pub(super) fn is_key(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.len() <= LONGEST
        && bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte))
}

/// Refuses what is no key.
pub(super) fn check(text: &str) -> Result<()> {
    if is_key(text) {
        return Ok(());
    }
    Err(Error::new(
        ErrorKind::Decode,
        format!(
            "look up a claim check: invalid key {}; expected 1 to {LONGEST} letters, digits, \
             '.', '_' or '-', starting with a letter or digit",
            shown(text)
        ),
    ))
}

/// Like [`check`], and also rejects the name of an incomplete file.
pub(super) fn check_complete(key: &str) -> Result<()> {
    check(key)?;
    // Some file systems ignore case and trailing dots.
    if key.trim_end_matches('.').to_ascii_lowercase().ends_with(PARTIAL) {
        let text = format!("look up a claim check: {key:?} names an incomplete write");
        return Err(Error::new(ErrorKind::Decode, text));
    }
    Ok(())
}

/// A text that may be anything, safe to print: quoted, escaped and cut.
pub(super) fn shown(text: &str) -> String {
    let start: String = text.chars().take(LONGEST).collect();
    let cut = if start.len() < text.len() { "…" } else { "" };
    format!("{start:?}{cut}")
}
