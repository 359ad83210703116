//! A search term, and the form in which it is compared with a text.
//!
//! Both sides are folded, so that case, JSON escapes and JSON layout make no difference.

use std::{cmp::Reverse, fmt, str::FromStr};

use serde::{Serialize, Serializer};

/// How many bytes of context a match has on each side.
const CONTEXT: usize = 40;

/// Text to look for. Never empty, so it cannot select everything by accident.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Term {
    typed: String,
    folded: String,
}

/// Where a term was found, with the text around it.
#[derive(Clone, Debug)]
pub(crate) struct Match {
    pub(crate) field: &'static str,
    pub(crate) before: String,
    pub(crate) text: String,
    pub(crate) after: String,
    pub(crate) fit: Fit,
}

/// How closely a term matches, loosest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fit {
    /// `5000` in `15000`.
    Part,
    /// `5000` in `order-5000`.
    Word,
    /// A whole id, header value or JSON value.
    Whole,
}

impl Fit {
    /// The fit of a term between these two parts of a folded text.
    fn between(before: &str, after: &str) -> Self {
        let is_string = before.ends_with('"') && after.starts_with('"');
        let is_name = after.starts_with("\":");
        let starts_value = before.is_empty() || before.ends_with([':', ',', '{', '[', '=']);
        let ends_value = after.is_empty() || after.starts_with([',', '}', ']']);
        if is_string && !is_name || starts_value && ends_value {
            Self::Whole
        } else if before.ends_with(char::is_alphanumeric)
            || after.starts_with(char::is_alphanumeric)
        {
            Self::Part
        } else {
            Self::Word
        }
    }
}

impl Term {
    /// `None` for a blank text.
    pub(crate) fn new(text: &str) -> Option<Self> {
        // In JSON, a final backslash merges with the closing quote.
        let folded = folded(text.trim_end().trim_end_matches('\\'));
        let term = Self { typed: text.trim().replace('\0', " "), folded };
        Some(term).filter(|term| !term.folded.is_empty())
    }

    /// The term as [`folded`] returns it.
    pub(crate) fn folded(&self) -> &str {
        &self.folded
    }

    /// The term as it was entered, in a form that a database can compare with an id.
    pub(crate) fn typed(&self) -> &str {
        &self.typed
    }

    /// The first of the closest matches.
    pub(super) fn find(&self, field: &'static str, text: &str) -> Option<Match> {
        let haystack = folded(text);
        let fits = haystack
            .match_indices(&self.folded)
            .map(|(at, term)| (at, Fit::between(&haystack[..at], &haystack[at + term.len()..])));
        let (found, fit) = fits.min_by_key(|(_, fit)| Reverse(*fit))?;
        // Folding changes lengths, so the offsets have to be translated.
        let text = readable(text);
        let mut offset = 0;
        let mut start = 0;
        let mut end = 0;
        fold(&text, |source, c| {
            if offset <= found {
                start = source;
            }
            if offset < found + self.folded.len() {
                end = text.ceil_char_boundary(source + 1);
            }
            offset += c.len_utf8();
        });
        let first = text.ceil_char_boundary(start.saturating_sub(CONTEXT));
        let last = text.floor_char_boundary(end + CONTEXT);
        let ellipsis = |is_cut| if is_cut { "…" } else { "" };
        Some(Match {
            field,
            before: [ellipsis(first > 0), &text[first..start]].concat(),
            text: text[start..end].to_owned(),
            after: [&text[end..last], ellipsis(last < text.len())].concat(),
            fit,
        })
    }
}

impl Match {
    /// Whether the term is the id of what it matches.
    pub(crate) fn is_id(&self) -> bool {
        self.field == "id" && self.before.is_empty() && self.after.is_empty()
    }
}

impl FromStr for Term {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::new(text).ok_or("must not be blank")
    }
}

impl fmt::Display for Match {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}{}{}", self.field, self.before, self.text, self.after)
    }
}

impl Serialize for Match {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The form of a text in which terms are looked for. It has no line breaks.
pub(super) fn folded(text: &str) -> String {
    let mut folded = String::with_capacity(text.len());
    fold(&readable(text), |_, c| folded.push(c));
    folded
}

/// Lowers the case of a [`readable`] text and drops the spaces around JSON's punctuation. Emits each
/// character with the offset of its source.
fn fold(text: &str, mut emit: impl FnMut(usize, char)) {
    let is_punctuation = |c| matches!(c, ':' | ',' | '{' | '}' | '[' | ']');
    for (at, c) in text.char_indices() {
        let is_layout = c == ' '
            && (text[..at].ends_with(is_punctuation) || text[at + 1..].starts_with(is_punctuation));
        if !is_layout {
            c.to_lowercase().for_each(|lower| emit(at, lower));
        }
    }
}

/// A text on one line, with single spaces and with JSON's escapes of printable characters decoded.
/// A run of backslashes becomes one, so that it matches however often it was escaped.
pub(super) fn readable(text: &str) -> String {
    let mut readable = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(mut c) = rest.next() {
        if c == '\\' && rest.as_str().starts_with('\\') {
            continue;
        }
        if c == '\\'
            && let Some((decoded, after)) = unescape(rest.as_str())
        {
            (c, rest) = (decoded, after.chars());
        }
        if !c.is_whitespace() && !c.is_control() {
            readable.push(c);
        } else if !readable.is_empty() && !readable.ends_with(' ') {
            readable.push(' ');
        }
    }
    readable.truncate(readable.trim_end().len());
    readable
}

/// Decodes the escape after a backslash. `\n` and `\t` stay, because they also occur in file paths.
fn unescape(text: &str) -> Option<(char, &str)> {
    if let Some(rest) = text.strip_prefix(['"', '/']) {
        return Some((text.chars().next()?, rest));
    }
    let (first, rest) = code_unit(text)?;
    if let Some(c) = char::from_u32(first.into()) {
        return Some((c, rest));
    }
    let (second, rest) = code_unit(rest.strip_prefix('\\')?)?;
    Some((char::decode_utf16([first, second]).next()?.ok()?, rest))
}

fn code_unit(text: &str) -> Option<(u16, &str)> {
    let (digits, rest) = text.strip_prefix('u')?.split_at_checked(4)?;
    Some((u16::from_str_radix(digits, 16).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::{Fit, Term};

    #[test]
    fn term_ignores_case_escapes_and_json_layout() {
        for (term, text, marked) in [
            ("müller", r#"{"name": "M\u00fcller"}"#, r#"{"name": "<Müller>"}"#),
            (r"M\u00fcller", "MÜLLER", "<MÜLLER>"),
            ("東京", r#""\u6771\u4eac\u90fd""#, r#""<東京>都""#),
            ("😀", r"\ud83d \ud83d\ude00", r"\ud83d <😀>"),
            (r#""order": 4711"#, r#"{"order":4711}"#, r#"{<"order":4711>}"#),
            (r#""order":4711"#, "{\n  \"order\" : 4711\n}", r#"{ <"order" : 4711> }"#),
            ("/orders/17", r#""\/orders\/17""#, r#""</orders/17>""#),
            ("new", r"C:\new\u12", r"C:\<new>\u12"),
            (r"CORP\jdoe", r#""CORP\\jdoe""#, r#""<CORP\jdoe>""#),
            (r"\\nas\files\", r#""\\\\nas\\files\\""#, r#""<\nas\files>""#),
            ("5000", "[15000,5000]", "[15000,<5000>]"),
            ("bul", "İİ İstanbul", "İİ İstan<bul>"),
        ] {
            let found = Term::new(term).unwrap().find("body", text).expect(text);
            assert_eq!(format!("{}<{}>{}", found.before, found.text, found.after), marked);
        }
        assert!(Term::new("a b").unwrap().find("body", "ab").is_none());
        assert_eq!(Term::new(" \n"), None);
    }

    #[test]
    fn fit_tells_values_from_words_and_parts() {
        for (fit, texts) in [
            (Fit::Whole, ["5000", r#"{"id": 5000 }"#, r#"["1","5000"]"#, "tenant=5000"]),
            (Fit::Word, ["o-5000", r#"{"5000":1}"#, r#"{"eur":5000.5}"#, "<id>5000</id>"]),
            (Fit::Part, ["15000", r#"{"id":50001}"#, r#""o-15000""#, "a5000f"]),
        ] {
            for text in texts {
                assert_eq!(
                    Term::new("5000").unwrap().find("body", text).unwrap().fit,
                    fit,
                    "{text}"
                );
            }
        }
    }
}
