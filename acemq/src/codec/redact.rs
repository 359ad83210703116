//! Removes payload values from decode errors.
//!
//! serde's errors quote the offending value. Error text reaches logs and dead-letter headers, which
//! have a wider audience than the payload.

use std::fmt;

use super::framed;
use crate::error::{Error, ErrorKind};

/// The part of a decode error that comes from types and schemas, and never from the body.
#[derive(Debug)]
struct Summary(String);

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Summary {}

/// Attaches what may be shown of `error` if the body was encrypted.
pub(crate) fn with_summary(error: Error, summary: String) -> Error {
    error.with_quoted_source(Summary(summary))
}

/// Lets the whole text of `error` be shown if the body was encrypted.
pub(crate) fn quotes_no_data(error: Error) -> Error {
    let summary = error.to_string();
    with_summary(error, summary)
}

/// Reduces the decode error of a decrypted body to its summary. A custom codec or `Deserialize`
/// implementation may quote the plaintext, so all other text is withheld.
pub(crate) fn without_plaintext(error: Error) -> Error {
    if error.kind() != ErrorKind::Decode {
        return error;
    }
    let summary = error.get_ref().and_then(|cause| cause.downcast_ref::<Summary>());
    let text = match framed::hint_of(&error).or_else(|| summary.map(|summary| &*summary.0)) {
        Some(why) => format!("cannot decrypt the body: decrypted, but cannot be decoded: {why}"),
        None => "cannot decrypt the body: decrypted, but the inner codec failed; its error is \
                 withheld because it may quote the plaintext"
            .to_owned(),
    };
    let redacted = Error::new(ErrorKind::Decode, text);
    if error.is_mismatch() { redacted.mismatch() } else { redacted }
}

/// Returns what one of serde's standard errors says about the target type. `text` has passed
/// [`without_values`].
pub(super) fn expectation(text: &str) -> Option<String> {
    let line = text.lines().next()?;
    for fault in ["missing field `", "duplicate field `"] {
        if let Some((field, _)) = line.strip_prefix(fault).and_then(|rest| rest.split_once('`')) {
            return Some(format!("{fault}{field}`"));
        }
    }
    let faults =
        ["unknown variant", "unknown field", "invalid type", "invalid value", "invalid length"];
    let fault = faults.into_iter().find(|fault| line.starts_with(fault))?;
    Some(match line.rsplit_once(", expected ") {
        Some((_, expected)) => format!("{fault}, expected {expected}"),
        None => fault.to_owned(),
    })
}

/// Redacts the values that a serde error quotes.
pub(super) fn without_values(text: &str) -> String {
    let text = within(text, "invalid type: ", ", expected ", |found| {
        // `string "secret"` is still a string.
        found.split(['"', '`']).next().unwrap_or_default().trim_end()
    });
    let text = within(&text, "invalid value: ", ", expected ", |found| {
        found.split(['"', '`']).next().unwrap_or_default().trim_end()
    });
    let text = within(&text, "unknown variant `", "`, expected ", |_| "…");
    let text = within(&text, "unknown variant `", "`, there are no variants", |_| "…");
    let text = within(&text, "unknown field `", "`, expected ", |_| "…");
    let text = within(&text, "unknown field `", "`, there are no fields", |_| "…");
    // The `toml` crate has its own wording for the content of an enum variant.
    let text = within(&text, "unexpected keys in table: ", ", available keys: ", |_| "…");
    within(&text, "`, but was `", "`", |_| "…")
}

/// Replaces the text between `from` and the last `to`. The value itself may contain `to`.
fn within(text: &str, from: &str, to: &str, by: impl Fn(&str) -> &str) -> String {
    let Some(start) = text.find(from).map(|at| at + from.len()) else { return text.to_owned() };
    let Some(end) = text[start..].rfind(to).map(|at| start + at) else { return text.to_owned() };
    format!("{}{}{}", &text[..start], by(&text[start..end]), &text[end..])
}

#[cfg(test)]
mod tests {
    use super::without_values;

    #[test]
    fn without_values_redacts_serde_errors() {
        for (said, shown) in [
            (
                r#"invalid type: string "4111, expected nothing", expected u64 at line 1 column 9"#,
                "invalid type: string, expected u64 at line 1 column 9",
            ),
            (
                "invalid type: integer `4111`, expected a string",
                "invalid type: integer, expected a string",
            ),
            ("invalid type: null, expected u64", "invalid type: null, expected u64"),
            ("invalid value: integer `-7`, expected u64", "invalid value: integer, expected u64"),
            (
                "unknown variant `4111`, expected `Card` or `Cash`",
                "unknown variant `…`, expected `Card` or `Cash`",
            ),
            ("unknown field `4111`, expected `pin`", "unknown field `…`, expected `pin`"),
            ("missing field `pin` at line 1 column 2", "missing field `pin` at line 1 column 2"),
            (
                "EOF while parsing a value at line 1 column 0",
                "EOF while parsing a value at line 1 column 0",
            ),
        ] {
            assert_eq!(without_values(said), shown);
        }
    }
}
