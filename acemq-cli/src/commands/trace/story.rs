//! The result of a trace, as the CLI and the console show it.

use std::{fmt, time::SystemTime};

use serde::{Serialize, Serializer};

use super::state::State;
use crate::{output::timestamp, search::Match};

pub(crate) struct Story {
    /// Where the order is, or what is wrong with it.
    pub(crate) headline: String,
    pub(crate) tone: Tone,
    /// In time order, with each follow-up after its cause.
    pub(crate) entries: Vec<Entry>,
    /// How many looser matches are not among the entries.
    pub(crate) looser: u64,
    /// Whether the term is a record's id, so that the history was not searched for it as text.
    pub(crate) is_by_id: bool,
    /// The searched sources, with their limits.
    pub(crate) searched: Vec<String>,
    /// What could not be searched, or was skipped.
    pub(crate) gaps: Vec<Gap>,
    pub(crate) fixes: Vec<Fix>,
}

#[derive(PartialEq)]
pub(crate) struct Gap {
    /// The dead-letter, parking or delay queue that it is about.
    pub(crate) queue: Option<String>,
    pub(crate) text: String,
    pub(super) remedy: Remedy,
}

/// What closes a gap.
#[derive(PartialEq)]
pub(super) enum Remedy {
    /// No command can search it.
    None,
    /// The same trace, once the cause has been fixed or has passed.
    Repeat,
    Broker,
    Database,
    Management,
    /// Naming this queue too.
    Queue(String),
    ReadQuorum,
    Limit,
    /// A period that ends where the search has stopped.
    Until(SystemTime),
    /// Another command, which searches further.
    Search(Fix),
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
    /// A saga's steps, failure hook and compensations, in the order in which they ran.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) history: Vec<Step>,
    /// The saga step that has sent it.
    #[serde(skip)]
    pub(super) saga_step: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Message,
    Saga,
}

/// The state of an entry in one table, queue or saga step.
#[derive(Serialize)]
pub(crate) struct Step {
    pub(crate) state: State,
    #[serde(flatten)]
    pub(crate) place: Place,
    #[serde(serialize_with = "time")]
    pub(crate) at: Option<SystemTime>,
    /// When its retry is due, if that was recorded.
    #[serde(serialize_with = "time", skip_serializing_if = "Option::is_none")]
    pub(crate) due_at: Option<SystemTime>,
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
    Step { step: String },
    Hook { hook: String },
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Tone {
    Good,
    /// It is no longer queued, and nothing records the outcome.
    Gone,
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

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.queue.iter().try_for_each(|queue| write!(f, "{queue}: "))?;
        f.write_str(&self.text)
    }
}

impl Entry {
    pub(super) fn new(kind: Kind, id: Option<String>, at: Option<SystemTime>) -> Self {
        Self {
            kind,
            id,
            message_type: None,
            correlation_id: None,
            causation_id: None,
            depth: 0,
            at,
            matched: None,
            steps: Vec::new(),
            notes: Vec::new(),
            history: Vec::new(),
            saga_step: None,
        }
    }

    /// `saga`, or the message's type.
    pub(crate) fn label(&self) -> &str {
        match self.kind {
            Kind::Saga => "saga",
            Kind::Message => self.message_type.as_deref().unwrap_or("message"),
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.id.as_deref().unwrap_or("(no id)")
    }

    /// Whether it is a saga instance whose id is the term.
    pub(super) fn is_named_saga(&self) -> bool {
        self.kind == Kind::Saga && self.matched.as_ref().is_some_and(Match::is_id)
    }

    /// The causation id, unless the entry is shown under its cause.
    pub(crate) fn unshown_cause(&self) -> Option<&str> {
        // A pipeline step forwards a message as its own cause.
        self.causation_id.as_deref().filter(|cause| self.depth == 0 && *cause != self.name())
    }
}

impl Step {
    pub(super) fn new(state: State, tone: Tone, place: Place) -> Self {
        Self {
            state,
            place,
            at: None,
            due_at: None,
            details: Vec::new(),
            tone,
            link: None,
            fix: None,
        }
    }

    /// Whether it is known to be waiting or failing here.
    pub(super) fn is_held_up(&self) -> bool {
        matches!(self.tone, Tone::Pending | Tone::Bad)
    }

    pub(super) fn at(self, at: Option<SystemTime>) -> Self {
        Self { at, ..self }
    }

    pub(super) fn details(mut self, details: impl IntoIterator<Item = String>) -> Self {
        self.details.extend(details);
        self
    }

    pub(super) fn detail(self, detail: impl Into<String>) -> Self {
        self.details([detail.into()])
    }

    pub(super) fn fix(self, advice: String, command: String) -> Self {
        Self { fix: Some(Fix { advice, command }), ..self }
    }
}

impl Place {
    pub(super) fn queue(name: &str) -> Self {
        Self::Queue { queue: name.to_owned() }
    }

    pub(super) fn as_queue(&self) -> Option<&str> {
        let Self::Queue { queue } = self else { return None };
        Some(queue)
    }

    pub(crate) fn name(&self) -> String {
        match self {
            Self::Queue { queue } => format!("queue {queue}"),
            Self::Table { database, table } => format!("{table} in {database}"),
            Self::Step { step } => format!("step {step}"),
            Self::Hook { .. } => "failure hook".to_owned(),
        }
    }
}

/// Sorts by time, and moves each entry under its cause, or else under its saga instance.
pub(super) fn arranged(mut entries: Vec<Entry>) -> Vec<Entry> {
    entries.sort_by_key(|entry| entry.at);
    let place = |kind: Kind, id: &Option<String>| {
        entries.iter().position(|entry| entry.kind == kind && entry.id.is_some() && entry.id == *id)
    };
    let parent = |entry: &Entry| {
        let cause =
            place(Kind::Message, &entry.causation_id).filter(|_| entry.causation_id != entry.id);
        cause.or_else(|| place(Kind::Saga, &entry.correlation_id))
    };
    let parents = Vec::from_iter(entries.iter().map(parent));
    let all = 0..entries.len();
    // Ids come from messages, so causes can form a cycle, which no root leads to.
    let starts = all.clone().filter(|&index| parents[index].is_none()).chain(all.clone());
    let mut stack = Vec::from_iter(starts.rev().map(|index| (index, 0)));
    let mut left = Vec::from_iter(entries.into_iter().map(Some));
    let mut arranged = Vec::new();
    while let Some((index, depth)) = stack.pop() {
        let Some(entry) = left[index].take() else { continue };
        arranged.push(Entry { depth, ..entry });
        let children = all.clone().rev().filter(|&child| parents[child] == Some(index));
        stack.extend(children.map(|child| (child, depth + 1)));
    }
    date_publishes_before_their_effects(&mut arranged);
    arranged
}

/// A relay marks a record as published after the confirm, by when a consumer may have handled it.
/// The earliest effect is then the better estimate.
fn date_publishes_before_their_effects(entries: &mut [Entry]) {
    for index in (0..entries.len()).rev() {
        let [entry, later @ ..] = &mut entries[index..] else { continue };
        let follow_ups = later.iter().take_while(|other| other.depth > entry.depth);
        let steps = follow_ups.flat_map(|other| &other.steps).chain(&entry.steps);
        let earliest = steps.filter_map(|step| step.at).min();
        if let Some(published) =
            entry.steps.first_mut().filter(|step| step.state == State::Published)
        {
            published.at = published.at.and(earliest);
        }
    }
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
        let entries = entries.map(|(second, (id, cause))| {
            let at = Some(UNIX_EPOCH + Duration::from_secs(second));
            let entry = Entry::new(Kind::Message, Some(id.to_owned()), at);
            Entry { causation_id: Some(cause.to_owned()), ..entry }
        });
        let mut entries = Vec::from_iter(entries);
        entries.reverse();
        let shown =
            arranged(entries).into_iter().map(|entry| format!("{}{}", entry.name(), entry.depth));
        assert_eq!(Vec::from_iter(shown).join(" "), "a0 c1 d2 e1 b0 z0 x0 y1");
    }
}
