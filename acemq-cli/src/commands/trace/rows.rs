//! Lays out entries as timelines, for the terminal and the console.

use std::time::SystemTime;

use super::story::{Entry, Kind, Link, Place, Step, Tone};
use crate::search::Match;

/// Deeper follow-ups are not indented further.
const MAX_DEPTH: usize = 6;

pub(crate) struct Timeline<'a> {
    /// Why it is shown.
    pub(crate) matched: Option<&'a Match>,
    pub(crate) rows: Vec<Row<'a>>,
}

pub(crate) struct Row<'a> {
    pub(crate) depth: usize,
    pub(crate) at: Option<SystemTime>,
    pub(crate) state: &'static str,
    pub(crate) tone: Tone,
    /// The message or saga that it names. Other rows belong to the one above them.
    pub(crate) entry: Option<&'a Entry>,
    pub(crate) place: Option<&'a Place>,
    pub(crate) details: Vec<&'a str>,
    pub(crate) link: Option<&'a Link>,
}

/// A timeline for each entry that has no cause above it.
pub(crate) fn timelines(entries: &[Entry]) -> impl Iterator<Item = Timeline<'_>> {
    entries.chunk_by(|_, next| next.depth > 0).map(|entries| Timeline {
        matched: entries.iter().find_map(|entry| entry.matched.as_ref()),
        rows: match entries {
            [saga, messages @ ..] if saga.kind == Kind::Saga => saga_rows(saga, messages),
            messages => messages.iter().flat_map(message_rows).collect(),
        },
    })
}

impl<'a> Row<'a> {
    fn of(step: &'a Step, depth: usize) -> Self {
        Self {
            depth: depth.min(MAX_DEPTH),
            at: step.at,
            state: step.state,
            tone: step.tone,
            entry: None,
            place: Some(&step.place),
            details: step.details.iter().map(String::as_str).collect(),
            link: step.link.as_ref(),
        }
    }

    fn start(entry: &'a Entry, state: &'static str) -> Self {
        Self {
            depth: entry.depth.min(MAX_DEPTH),
            at: entry.at,
            state,
            tone: Tone::Good,
            entry: Some(entry),
            place: None,
            details: Vec::new(),
            link: entry.steps.iter().find_map(|step| step.link.as_ref()),
        }
    }
}

/// Puts each message between the steps that ended before and after it was added.
fn saga_rows<'a>(saga: &'a Entry, messages: &'a [Entry]) -> Vec<Row<'a>> {
    let mut rows = vec![Row::start(saga, "begun")];
    let mut history = saga.history.iter().map(|step| Row::of(step, 1)).peekable();
    for message in messages {
        let is_earlier = |row: &Row<'_>| row.at.is_some() && row.at <= message.at;
        while let Some(row) = history.next_if(|row| message.depth == 1 && is_earlier(row)) {
            rows.push(row);
        }
        rows.extend(message_rows(message));
    }
    rows.extend(history);
    rows.extend(saga.steps.iter().map(|status| Row { entry: Some(saga), ..Row::of(status, 0) }));
    rows
}

fn message_rows(entry: &Entry) -> Vec<Row<'_>> {
    let (mut first, queues) = match &*entry.steps {
        [outbox, queues @ ..] if matches!(outbox.place, Place::Table { .. }) => {
            (Row { entry: Some(entry), ..Row::of(outbox, entry.depth) }, queues)
        }
        queues => (Row::start(entry, "sent"), queues),
    };
    // The queues say more than the destination.
    if first.state == "published" && !queues.is_empty() {
        first.details.clear();
    }
    first.details.extend(entry.notes.iter().map(String::as_str));
    [first].into_iter().chain(queues.iter().map(|step| Row::of(step, entry.depth + 1))).collect()
}
