//! Lays out entries as timelines, for the terminal and the console.
//!
//! A relay marks a record only after its confirm, so a record's first effect can be earlier than
//! its mark. It is then shown as published at the time of that effect.

use std::time::{Duration, SystemTime};

use super::{
    state::State,
    story::{Entry, Kind, Link, Place, Step, Tone},
};
use crate::search::Match;

/// Deeper follow-ups are not indented further.
const MAX_DEPTH: usize = 6;
/// SQLite truncates a record's time to this.
const RESOLUTION: Duration = Duration::from_millis(1);

pub(crate) struct Timeline<'a> {
    /// Why it is shown.
    pub(crate) matched: Option<&'a Match>,
    pub(crate) rows: Vec<Row<'a>>,
}

pub(crate) struct Row<'a> {
    pub(crate) depth: usize,
    pub(crate) at: Option<SystemTime>,
    pub(crate) state: State,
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

    /// The database that has its record or instance.
    pub(crate) fn database(&self) -> Option<&str> {
        let Place::Table { database, .. } = self.place? else { return None };
        Some(database)
    }

    fn start(entry: &'a Entry, state: State) -> Self {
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

/// Puts each message between the saga's steps.
fn saga_rows<'a>(saga: &'a Entry, messages: &'a [Entry]) -> Vec<Row<'a>> {
    let mut rows = vec![Row::start(saga, State::Begun)];
    let mut shown = 0;
    for message in messages {
        if message.depth == 1 {
            let until = steps_before(message, &saga.history).max(shown);
            rows.extend(saga.history[shown..until].iter().map(|step| Row::of(step, 1)));
            shown = until;
        }
        rows.extend(message_rows(message));
    }
    let history = saga.history[shown..].iter().map(|step| Row::of(step, 1));
    rows.extend(history);
    rows.extend(saga.steps.iter().map(|status| Row { entry: Some(saga), ..Row::of(status, 0) }));
    rows
}

/// How many rows of a saga's history precede a message. A command comes before its step's outcome,
/// and the message that undoes it after the compensation. Times alone are too close to tell.
fn steps_before(message: &Entry, history: &[Step]) -> usize {
    let is_earlier =
        |row: &Step| row.at.zip(message.at).is_some_and(|(at, sent)| at <= sent + RESOLUTION);
    let is_own = |row: &Step| matches!(&row.place, Place::Step { step } if Some(step) == message.saga_step.as_ref());
    match history.iter().position(is_own).zip(history.iter().rposition(is_own)) {
        Some((action, undo)) if undo > action && is_earlier(&history[action]) => undo + 1,
        Some((action, _)) => action,
        None => history.iter().take_while(|row| is_earlier(row)).count(),
    }
}

fn message_rows(entry: &Entry) -> Vec<Row<'_>> {
    let (mut first, queues) = match &*entry.steps {
        [outbox, queues @ ..] if matches!(outbox.place, Place::Table { .. }) => {
            (Row { entry: Some(entry), ..Row::of(outbox, entry.depth) }, queues)
        }
        queues => (Row::start(entry, State::Sent), queues),
    };
    // The queues say more than the destination.
    if first.state == State::Published && !queues.is_empty() {
        first.details.clear();
    }
    first.details.extend(entry.notes.iter().map(String::as_str));
    [first].into_iter().chain(queues.iter().map(|step| Row::of(step, entry.depth + 1))).collect()
}
