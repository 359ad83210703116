//! The full-text index, which narrows a search to a few candidates.
//!
//! A term may start inside a word, so the index holds every suffix of every word. SQLite's trigram
//! tokenizer would do the same job, but no three digits are rare among 100,000 order numbers.
//!
//! The index is used if the term has a run of at least three letters or digits that occurs in at
//! most 1,000 messages. Other searches scan the snapshot.

use std::collections::HashSet;

use sqlx::{QueryBuilder, Sqlite, SqlitePool};

use crate::search::Term;

pub(super) const SCHEMA: &str = "CREATE VIRTUAL TABLE suffixes USING fts5 \
    (tokens, content = '', detail = none, columnsize = 0, tokenize = 'ascii')";

/// Shorter suffixes occur in nearly every message.
const MIN_BYTES: usize = 3;
/// Suffixes are truncated to this length, which keeps the index linear in the size of the text.
const MAX_CHARS: usize = 8;
/// With more candidates, reading the table in order fills a page sooner.
const MAX_CANDIDATES: usize = 1_000;
/// How many parts of a long term are looked up.
const MAX_LOOKUPS: usize = 8;

/// Indexes folded texts by position.
pub(super) async fn insert(pool: &SqlitePool, texts: &[(i64, String)]) -> sqlx::Result<()> {
    let mut query = QueryBuilder::<Sqlite>::new("INSERT INTO suffixes (rowid, tokens) ");
    query.push_values(texts, |mut row, (position, text)| {
        row.push_bind(position).push_bind(tokens(text));
    });
    query.build().persistent(false).execute(pool).await.map(drop)
}

/// Positions that include every match, or `None` if no part of the term is rare.
pub(super) async fn candidates(pool: &SqlitePool, term: &Term) -> sqlx::Result<Option<Vec<i64>>> {
    const LOOKUP: &str = "SELECT rowid FROM suffixes WHERE suffixes MATCH ? LIMIT ?";
    for key in keys(term.folded()) {
        let lookup = sqlx::query_scalar(LOOKUP).bind(format!("\"{key}\" *"));
        let positions = lookup.bind(MAX_CANDIDATES as i64 + 1).fetch_all(pool).await?;
        if positions.len() <= MAX_CANDIDATES {
            return Ok(Some(positions));
        }
    }
    Ok(None)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|word| word.len() >= MIN_BYTES)
}

fn head(word: &str) -> &str {
    word.char_indices().nth(MAX_CHARS).map_or(word, |(at, _)| &word[..at])
}

fn tail(word: &str) -> &str {
    word.char_indices().nth_back(MAX_CHARS - 1).map_or(word, |(at, _)| &word[at..])
}

fn tokens(text: &str) -> String {
    let mut tokens = String::new();
    for word in words(text).collect::<HashSet<_>>() {
        let suffixes = word.char_indices().map(|(at, _)| &word[at..]);
        for suffix in suffixes.take_while(|suffix| suffix.len() >= MIN_BYTES) {
            tokens.extend([head(suffix), " "]);
        }
    }
    tokens
}

/// Prefixes of tokens that every match has. Those with digits are likely rare, and come first.
fn keys(term: &str) -> Vec<&str> {
    let mut keys: Vec<_> = words(term).flat_map(|word| [tail(word), head(word)]).collect();
    keys.dedup();
    keys.sort_by_key(|key| (!key.contains(char::is_numeric), std::cmp::Reverse(key.len())));
    keys.truncate(MAX_LOOKUPS);
    keys
}

#[cfg(test)]
mod tests {
    use super::{keys, tokens};

    #[test]
    fn every_substring_has_only_keys_that_the_index_holds() {
        let text =
            r#"{"ref":"ord20260000004711","city":"東京都渋谷区","name":"müller-lüdenscheidt"}"#;
        let tokens = tokens(text);
        let bounds: Vec<_> = text.char_indices().map(|(at, _)| at).collect();
        for (index, &start) in bounds.iter().enumerate() {
            for key in bounds[index..].iter().flat_map(|&end| keys(&text[start..end])) {
                assert!(tokens.split(' ').any(|token| token.starts_with(key)), "{key}");
            }
        }
        assert_eq!(keys(r#""order":4711"#), ["4711", "order"]);
    }
}
