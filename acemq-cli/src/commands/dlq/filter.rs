//! Selecting dead letters and waiting retries.
//!
//! A message must match every filter. If a given `--id` or `--position` is missing, the other
//! messages are still processed, and the command exits with 5. Positions shift when messages leave
//! or arrive with a higher priority, so they are refused on a quorum queue with several priorities.
//!
//! `--correlation-id`, `--type` and `--header` match the exact value, also of a reserved `x-acemq-`
//! header. `--search` covers the first 16 MiB of a body. Compression or a claim-check store can
//! hide the id that `--key-id` needs. A message of unknown age matches neither `--older-than` nor
//! `--newer-than`.
//!
//! `--search` cannot read a body that is binary, encrypted or in a claim-check store. A warning
//! counts the messages that a filter could not judge.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use acemq::{encryption::Encrypted, replay::QueuedMessage};
use clap::{Args, builder::NonEmptyStringValueParser};
use serde_json::Value;

use super::reason::masked_reason;
use crate::{
    exit::Exit,
    failure::{self, Failure},
    output::{Output, counted, header_value},
    search::{Fields, Match, Term, unreadable_note},
};

const ENCRYPTED: &str = "application/vnd.acemq.encrypted";

// A message must match every filter. Empty values are refused, or an unset shell variable would
// select every message.
#[derive(Args, Clone, Debug, Default, PartialEq)]
#[command(next_help_heading = "Filters")]
pub(crate) struct Filter {
    /// Match this message id; may be repeated
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    id: Vec<String>,
    /// Match this correlation id
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    correlation_id: Option<String>,
    /// Match this text in the ids, decoded body, headers or reason, ignoring case
    #[arg(long, value_name = "TEXT")]
    search: Option<Term>,
    /// Match bodies that are encrypted with this key
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    key_id: Option<String>,
    /// Match this queue position, starting at 1; may be repeated
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    position: Vec<u64>,
    /// Match reasons that contain this text; * stands for an id, as in a summary
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    reason: Option<String>,
    /// Match this message type
    #[arg(long = "type", value_name = "TYPE", value_parser = NonEmptyStringValueParser::new())]
    message_type: Option<String>,
    /// Match this header; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, String)>,
    /// Match messages that the broker dead-lettered from this queue
    #[arg(long, value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
    died_in: Option<String>,
    /// Match messages first published longer ago than this
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    older_than: Option<Duration>,
    /// Match messages first published within this time
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    newer_than: Option<Duration>,
    /// Match messages that failed at or after this time: 2h (ago) or 2026-03-06T21:30:00Z
    #[arg(long, value_name = "TIME", value_parser = crate::duration::parse_time)]
    failed_since: Option<SystemTime>,
    /// Match messages that failed before this time
    #[arg(long, value_name = "TIME", value_parser = crate::duration::parse_time)]
    failed_before: Option<SystemTime>,
}

impl Filter {
    /// Whether no filter is set.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn has_positions(&self) -> bool {
        !self.position.is_empty()
    }

    pub(crate) fn has_died_in(&self) -> bool {
        self.died_in.is_some()
    }

    pub(crate) fn named(&self) -> Named {
        Named { ids: self.id.clone(), positions: self.position.clone() }
    }

    /// Whether it looks for particular messages, and not for a kind of failure.
    pub(crate) fn is_search(&self) -> bool {
        self.search.is_some() || self.correlation_id.is_some() || self.key_id.is_some()
    }

    /// Where the message contains the search term.
    pub(crate) fn explain(&self, message: &QueuedMessage) -> Option<Match> {
        let term = self.search.as_ref()?;
        Fields::of_message(message).find(term)
    }

    /// Whether the message lacks the time of failure by which this filter selects.
    pub(crate) fn cannot_date(&self, message: &QueuedMessage) -> bool {
        self.failed_since.or(self.failed_before).is_some() && message.failed_at().is_none()
    }

    /// Whether a message that does not match might, if its body could be read.
    pub(crate) fn cannot_read(&self, message: &QueuedMessage, now: SystemTime) -> bool {
        // A stored claim check or compression hides the key id.
        let may_have_key = |id: &str| match Encrypted::key_id_of(message.body()) {
            Some(found) => found == id,
            None => message
                .content_type()
                .is_some_and(|content_type| content_type.starts_with(ENCRYPTED)),
        };
        self.matches_metadata(message, now)
            && self.key_id.as_deref().is_none_or(may_have_key)
            && (self.search.is_none() || Fields::of_message(message).is_unreadable)
    }

    /// Warns of the messages that it [cannot read](Self::cannot_read).
    pub(crate) fn report_unreadable(&self, count: u64, queue: &str, output: &Output) {
        if count == 0 {
            return;
        }
        let messages = format!("{} in \"{queue}\"", counted(count, "message"));
        output.warn(match self.search {
            Some(_) => unreadable_note(&messages),
            None => format!(
                "cannot read the key id of {messages}: in a claim-check store or compressed; \
                 they may need this key"
            ),
        });
    }

    pub(crate) fn matches(&self, message: &QueuedMessage, now: SystemTime) -> bool {
        self.matches_metadata(message, now)
            && (self.key_id.is_none()
                || self.key_id.as_deref() == Encrypted::key_id_of(message.body()))
            && (self.search.is_none() || self.explain(message).is_some())
    }

    fn matches_metadata(&self, message: &QueuedMessage, now: SystemTime) -> bool {
        let envelope = message.envelope();
        let age = age(message, now);
        let failed_at = message.failed_at();
        let has_header = |(name, wanted): &(String, String)| match message
            .raw_headers()
            .get(name)
            .map(header_value)
        {
            Some(Value::String(text)) => text == *wanted,
            Some(value) => wanted.parse::<Value>().is_ok_and(|wanted| wanted == value),
            None => false,
        };
        let reason = message.reason().unwrap_or_default();
        let has_reason = |text: &str| {
            reason.contains(text)
                || text.contains('*')
                    && masked_reason(message).is_some_and(|masked| masked.contains(text))
        };
        (self.id.is_empty() || self.id.iter().any(|id| id == message.id()))
            && (self.position.is_empty() || self.position.contains(&message.position()))
            && self.reason.as_deref().is_none_or(has_reason)
            && self.message_type.as_deref().is_none_or(|name| name == envelope.message_type())
            && self.header.iter().all(has_header)
            && (self.died_in.is_none() || self.died_in.as_deref() == message.dead_lettered_from())
            && self.older_than.is_none_or(|bound| age.is_some_and(|age| age > bound))
            && self.newer_than.is_none_or(|bound| age.is_some_and(|age| age <= bound))
            && self.failed_since.is_none_or(|bound| failed_at.is_some_and(|at| at >= bound))
            && self.failed_before.is_none_or(|bound| failed_at.is_some_and(|at| at < bound))
            && self.correlation_id.as_deref().is_none_or(|id| id == envelope.correlation_id())
    }
}

/// The ids and positions that a filter names. Not finding one is a failure.
pub(crate) struct Named {
    ids: Vec<String>,
    positions: Vec<u64>,
}

impl Named {
    pub(crate) fn is_empty(&self) -> bool {
        self.ids.is_empty() && self.positions.is_empty()
    }

    /// Fails if some were not found in `queue`.
    pub(crate) fn require_none(&self, queue: &str) -> failure::Result {
        if self.is_empty() {
            return Ok(());
        }
        let text = format!("there is no such message in \"{queue}\": {self}");
        Err(Failure::new(Exit::NotFound, text).help(
            "list the messages with `acemq dlq list QUEUE`; parked messages are in QUEUE.parked",
        ))
    }

    pub(crate) fn remove(&mut self, message: &QueuedMessage) {
        self.ids.retain(|id| id != message.id());
        self.positions.retain(|position| *position != message.position());
    }
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = self.ids.iter().map(|id| format!("id {id}"));
        let positions = self.positions.iter().map(|position| format!("position {position}"));
        f.write_str(&ids.chain(positions).collect::<Vec<_>>().join(", "))
    }
}

/// A message's age. A timestamp over a day ahead is invalid, such as milliseconds read as seconds.
pub(crate) fn age(message: &QueuedMessage, now: SystemTime) -> Option<Duration> {
    match now.duration_since(message.timestamp()?) {
        Ok(age) => Some(age),
        Err(ahead) => (ahead.duration().as_secs() < 24 * 60 * 60).then_some(Duration::ZERO),
    }
}

/// Warns that a time filter has skipped messages that it could not judge.
pub(crate) fn report_undated(count: u64, queue: &str, output: &Output) {
    if count > 0 {
        let messages = counted(count, "message");
        output.warn(format!(
            "skipped {messages} in \"{queue}\" without a time of failure; --newer-than and \
             --older-than use the time of the first publish"
        ));
    }
}

fn header(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
