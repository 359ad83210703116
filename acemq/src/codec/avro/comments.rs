//! Comments in a schema's JSON, which Java's parser allows.

/// Replaces `//` and `/* */` comments with spaces, so that errors keep their line and column.
/// An unclosed comment stays, for the JSON parser to reject.
pub(super) fn without_comments(text: &str) -> String {
    let mut json = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.find(['"', '/']) {
        json.push_str(&rest[..start]);
        rest = &rest[start..];
        if let Some(length) = comment_length(rest) {
            json.extend(rest[..length].bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
            rest = &rest[length..];
        } else {
            let length = string_length(rest).unwrap_or(rest.len());
            json.push_str(&rest[..length]);
            rest = &rest[length..];
        }
    }
    json + rest
}

/// The length in bytes of the comment that `text` starts with.
fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find(['\n', '\r']).unwrap_or(text.len()));
    }
    Some(text.strip_prefix("/*")?.find("*/")? + "/**/".len())
}

/// The length in bytes of the JSON string that `text` starts with.
fn string_length(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    let content = text.strip_prefix('"')?.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    Some(content + 2)
}
