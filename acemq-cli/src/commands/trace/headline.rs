//! Sums up a story in one line.

use super::{
    state::State,
    story::{Entry, Kind, Step, Tone},
};
use crate::{output::counted, search::Fit, store::age};

/// How many bytes of a reason the line has. The timeline has the rest.
const MAX_REASON: usize = 160;

/// The state of the most urgent saga and message in the stories that match best. `None` if they have
/// no states.
pub(super) fn headline(entries: &[Entry], best: Fit, is_complete: bool) -> Option<(Tone, String)> {
    let fit =
        |story: &[Entry]| story.iter().filter_map(|entry| Some(entry.matched.as_ref()?.fit)).max();
    // Beside the instance with that id, others only mention the term, for example as an amount.
    let has_named_saga = entries.iter().any(Entry::is_named_saga);
    let is_bystander =
        |root: &Entry| has_named_saga && root.kind == Kind::Saga && !root.is_named_saga();
    let stories =
        entries.chunk_by(|_, next| next.depth > 0).filter(|story| !is_bystander(&story[0]));
    let entries =
        &Vec::from_iter(stories.filter(|story| fit(story).is_none_or(|fit| fit >= best)).flatten());
    let saga = most_urgent(entries, Kind::Saga);
    let message = most_urgent(entries, Kind::Message)
        // A saga's outcome says more than that its messages have arrived.
        .filter(|(_, step)| saga.is_none() || urgency(step) > Urgency::Gone);
    let mut shown = Vec::from_iter(saga.into_iter().chain(message));
    shown.sort_by_key(|(entry, step)| (!entry.is_named_saga(), step.tone != Tone::Bad));
    let (_, worst) = shown.iter().max_by_key(|(_, step)| urgency(step))?;
    let tone = if worst.state == State::Published { Tone::Unknown } else { worst.tone };
    if tone == Tone::Good && saga.is_none() && entries.len() > 1 {
        let last = worst.at.map(|at| format!(", the last {} ago", age(at))).unwrap_or_default();
        let messages = match is_complete {
            true => format!("all {} messages", entries.len()),
            false => format!("the {} messages shown", entries.len()),
        };
        return Some((tone, format!("{messages} are handled{last}")));
    }
    let mut clauses = Vec::from_iter(shown.iter().map(|(entry, step)| clause(entry, step)));
    let is_open = |step: &Step| urgency(step) > Urgency::Gone;
    let open =
        entries.iter().flat_map(|entry| outcomes(entry)).filter(|step| is_open(step)).count();
    let others = open - shown.iter().filter(|(_, step)| is_open(step)).count();
    clauses.extend((others > 0).then(|| counted(others as u64, "other open item")));
    Some((tone, clauses.join("; ")))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Done,
    Gone,
    Scheduled,
    Unknown,
    Pending,
    Bad,
}

fn urgency(step: &Step) -> Urgency {
    match (step.state, step.tone) {
        (State::Compensated | State::Abandoned, _) | (_, Tone::Gone) => Urgency::Gone,
        (State::Scheduled, _) => Urgency::Scheduled,
        (State::Published, _) | (_, Tone::Unknown) => Urgency::Unknown,
        (_, Tone::Good) => Urgency::Done,
        (_, Tone::Pending) => Urgency::Pending,
        (_, Tone::Bad) => Urgency::Bad,
    }
}

/// An entry's steps, without a publish whose queues follow it.
fn outcomes(entry: &Entry) -> &[Step] {
    match &*entry.steps {
        [first, queues @ ..] if first.state == State::Published && !queues.is_empty() => queues,
        steps => steps,
    }
}

/// Of equally urgent steps, the latest.
fn most_urgent<'a>(entries: &[&'a Entry], kind: Kind) -> Option<(&'a Entry, &'a Step)> {
    let entries = entries.iter().copied().filter(|entry| entry.kind == kind);
    let steps = entries.flat_map(|entry| outcomes(entry).iter().map(move |step| (entry, step)));
    // The message's own state in the subscription is always among the others.
    let steps = steps.filter(|(_, step)| step.state != State::FailureHandled);
    steps.max_by_key(|(_, step)| (urgency(step), step.at))
}

fn clause(entry: &Entry, step: &Step) -> String {
    let label = match &entry.message_type {
        Some(message_type) => format!("message {} of type {message_type}", entry.name()),
        None => format!("message {}", entry.name()),
    };
    let place = step.place.name();
    let state = step.state;
    let (subject, separator) = match (entry.kind, state) {
        (Kind::Saga, State::Unknown) => {
            (format!("the state of saga {} is unknown", entry.name()), ": ")
        }
        (Kind::Saga, _) => (format!("saga {} is {state}", entry.name()), " "),
        (_, State::Published) => {
            return format!("{label} is published, but its queues are unknown");
        }
        _ if step.tone == Tone::Gone => {
            return format!("{label} appears to have left its queues; nothing records the outcome");
        }
        (_, State::Unknown) => (format!("the state of {label} in {place} is unknown"), ": "),
        _ => (format!("{label} is {state} in {place}"), ": "),
    };
    let reason = if entry.kind == Kind::Saga || state == State::Unknown {
        step.details.join("; ")
    } else {
        step.details.first().cloned().unwrap_or_default()
    };
    match reason.floor_char_boundary(MAX_REASON) {
        0 => subject,
        cut if cut < reason.len() => format!("{subject}{separator}{}…", &reason[..cut]),
        _ => format!("{subject}{separator}{reason}"),
    }
}
