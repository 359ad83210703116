//! The result of a trace, as the CLI and the console show it.

use std::time::SystemTime;

use serde::{Serialize, Serializer};

use crate::{output::timestamp, search::Match};

pub(crate) struct Story {
    /// In time order, with each follow-up after its cause.
    pub(crate) entries: Vec<Entry>,
    /// The searched sources, with their limits.
    pub(crate) searched: Vec<String>,
    /// What could hold a match or a state, and was not searched.
    pub(crate) gaps: Vec<String>,
    pub(crate) fixes: Vec<Fix>,
}

/// A message or a saga instance.
#[derive(Serialize)]
pub(crate) struct Entry {
    pub(crate) kind: Kind,
    /// `None` for a dead letter without one.
    pub(crate) id: Option<String>,
    #[serde(rename = "type")]
    pub(crate) message_type: Option<String>,
    pub(crate) correlation_id: Option<String>,
    pub(crate) causation_id: Option<String>,
    /// How many of its causes are shown above it.
    pub(crate) depth: usize,
    #[serde(serialize_with = "time")]
    pub(crate) at: Option<SystemTime>,
    /// `None` if it is only related to a match.
    pub(crate) matched: Option<Match>,
    pub(crate) steps: Vec<Step>,
    pub(crate) notes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Message,
    Saga,
}

/// The state of an entry in one table or queue.
#[derive(Serialize)]
pub(crate) struct Step {
    pub(crate) state: &'static str,
    #[serde(flatten)]
    pub(crate) place: Place,
    #[serde(serialize_with = "time")]
    pub(crate) at: Option<SystemTime>,
    pub(crate) details: Vec<String>,
    #[serde(skip)]
    pub(crate) tone: Tone,
    #[serde(skip)]
    pub(crate) link: Option<Link>,
    #[serde(skip)]
    pub(super) fix: Option<Fix>,
}

#[derive(Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum Place {
    Queue { queue: String },
    Table { database: String, table: String },
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Tone {
    Good,
    Pending,
    Unknown,
    Bad,
}

/// The console's page for a step. It has pages only for the tables of its first database.
#[derive(Clone)]
pub(crate) enum Link {
    Letter { queue: String, fingerprint: String, position: u64 },
    Record { table: String, id: String },
    Saga { table: String, saga: String, id: String },
}

#[derive(Clone, PartialEq, Serialize)]
pub(crate) struct Fix {
    pub(crate) advice: String,
    /// For a POSIX shell.
    pub(crate) command: String,
}

impl Entry {
    pub(crate) fn name(&self) -> &str {
        self.id.as_deref().unwrap_or("(no id)")
    }

    /// The causation id, unless the entry is shown under its cause.
    pub(crate) fn unshown_cause(&self) -> Option<&str> {
        self.causation_id.as_deref().filter(|_| self.depth == 0)
    }
}

impl Step {
    pub(super) fn new(state: &'static str, tone: Tone, place: Place) -> Self {
        Self { state, place, at: None, details: Vec::new(), tone, link: None, fix: None }
    }

    pub(super) fn at(self, at: Option<SystemTime>) -> Self {
        Self { at, ..self }
    }

    pub(super) fn details(mut self, details: impl IntoIterator<Item = String>) -> Self {
        self.details.extend(details);
        self
    }

    pub(super) fn fix(self, advice: String, command: String) -> Self {
        Self { fix: Some(Fix { advice, command }), ..self }
    }
}

impl Place {
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Queue { queue } => format!("queue {queue}"),
            Self::Table { database, table } => format!("{table} in {database}"),
        }
    }
}

/// Sorts by time, and moves each entry under its cause, or else under its saga instance.
pub(super) fn arranged(mut entries: Vec<Entry>) -> Vec<Entry> {
    entries.sort_by_key(|entry| entry.at);
    let place = |kind: Kind, id: &Option<String>| {
        entries.iter().position(|it| it.kind == kind && it.id.is_some() && it.id == *id)
    };
    let parent = |it: &Entry| {
        place(Kind::Message, &it.causation_id).or_else(|| place(Kind::Saga, &it.correlation_id))
    };
    let parents = Vec::from_iter(entries.iter().map(parent));
    let all = 0..entries.len();
    // Ids come from messages, so causes can form a cycle, which no root leads to.
    let starts = all.clone().filter(|&it| parents[it].is_none()).chain(all.clone());
    let mut stack = Vec::from_iter(starts.rev().map(|it| (it, 0)));
    let (mut left, mut arranged) = (Vec::from_iter(entries.into_iter().map(Some)), Vec::new());
    while let Some((index, depth)) = stack.pop() {
        let Some(entry) = left[index].take() else { continue };
        arranged.push(Entry { depth, ..entry });
        let children = all.clone().rev().filter(|&it| parents[it] == Some(index));
        stack.extend(children.map(|it| (it, depth + 1)));
    }
    arranged
}

fn time<S: Serializer>(at: &Option<SystemTime>, serializer: S) -> Result<S::Ok, S::Error> {
    at.map(timestamp).serialize(serializer)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::{Entry, Kind, arranged};

    #[test]
    fn follow_ups_come_under_their_causes_and_cycles_are_kept() {
        let causes = [("a", "-"), ("b", "-"), ("c", "a"), ("d", "c"), ("e", "a"), ("x", "y")];
        let entries = (0..).zip(causes.into_iter().chain([("y", "x"), ("z", "z")]));
        let entries = entries.map(|(second, (id, cause))| Entry {
            kind: Kind::Message,
            id: Some(id.to_owned()),
            message_type: None,
            correlation_id: None,
            causation_id: Some(cause.to_owned()),
            depth: 0,
            at: Some(UNIX_EPOCH + Duration::from_secs(second)),
            matched: None,
            steps: Vec::new(),
            notes: Vec::new(),
        });
        let mut entries = Vec::from_iter(entries);
        entries.reverse();
        let shown = arranged(entries).into_iter().map(|it| format!("{}{}", it.name(), it.depth));
        assert_eq!(Vec::from_iter(shown).join(" "), "a0 c1 d2 e1 b0 x0 y1 z0");
    }
}
