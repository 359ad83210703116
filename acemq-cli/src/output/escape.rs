//! Escaping untrusted text for a terminal.
//!
//! Names, headers and bodies may contain escape sequences that move the cursor, retitle the window
//! or inject input, and bidirectional marks that reorder text.

use std::{borrow::Cow, fmt::Write as _};

/// Whether a character acts on a terminal or on the order of a text instead of being shown.
pub(crate) const fn acts(c: char) -> bool {
    matches!(c,
        '\0'..='\x1f' | '\x7f'..='\u{9f}'
        | '\u{61c}' | '\u{200e}' | '\u{200f}'
        | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// A text on one line.
pub(crate) fn one_line(text: &str) -> Cow<'_, str> {
    escape(text, acts)
}

/// A text of several lines, whose line breaks and tabs stay. A carriage return goes back to the
/// beginning of its line and writes over it, and so it stays only as part of a line break.
pub(crate) fn lines(text: &str) -> Cow<'_, str> {
    let is_escaped = |c| acts(c) && c != '\n' && c != '\t';
    if text.contains("\r\n") {
        return escape(&text.replace("\r\n", "\n"), is_escaped).into_owned().into();
    }
    escape(text, is_escaped)
}

/// A word of a suggested command, quoted for a POSIX shell; `…` where quoting is not enough.
///
/// Suggestions are printed between backticks. If those are pasted too, a backtick or backslash in
/// the word ends its quotes. A word with escaped control characters would name something else.
pub(crate) fn quoted(word: &str) -> Cow<'_, str> {
    let is_left_out = word == "…" || word.contains(|c| acts(c) || matches!(c, '`' | '\\'));
    shlex::try_quote(word).ok().filter(|_| !is_left_out).unwrap_or(Cow::Borrowed("…"))
}

fn escape(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            _ if !is_escaped(c) => escaped.push(c),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            c if c.is_ascii() => _ = write!(escaped, "\\x{:02x}", u32::from(c)),
            c => _ = write!(escaped, "\\u{{{:x}}}", u32::from(c)),
        }
    }
    Cow::Owned(escaped)
}

/// A JSON text on one line, with the same value: what acts can only stand in its strings, where it
/// has an escape, or else between its tokens.
pub(crate) fn json(text: &str) -> Cow<'_, str> {
    if !text.contains(acts) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            '\n' | '\r' | '\t' => escaped.push(' '),
            // All of them are in the first plane.
            c if acts(c) => _ = write!(escaped, "\\u{:04x}", u32::from(c)),
            c => escaped.push(c),
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_control_characters_are_escaped() {
        assert_eq!(one_line("Größe 漢字 🎉"), "Größe 漢字 🎉");
        assert_eq!(
            one_line("a\x1b[2Jb\x07\u{9b}31m\u{202e}x\n"),
            "a\\x1b[2Jb\\x07\\u{9b}31m\\u{202e}x\\n"
        );
        assert_eq!(lines("a\tb\r\nc\rd\x1b"), "a\tb\nc\\rd\\x1b");
        assert!(!('\0'..='\u{ffff}').any(|c| c.is_control() && !acts(c)));
    }

    #[test]
    fn only_last_carriage_return_joins_line_break() {
        assert!(lines(&("\r".repeat(100_001) + "\n")) == "\\r".repeat(100_000) + "\n");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let text =
            "{\n  \"a\": \"x\u{7f}\u{9b}\u{202e}\u{feff}\",\t\"n\": 12345678901234567890123\r\n}";
        let escaped = json(text);
        assert!(!escaped.contains(acts));
        assert!(escaped.contains("12345678901234567890123"));
        let value = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
        assert_eq!(value(&escaped), value(text));
    }
}
