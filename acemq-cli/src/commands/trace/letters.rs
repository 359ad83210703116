//! The dead letters that belong to a trace. The CLI reads them from the queues, and the console from
//! its snapshots. A message that waits in a delay queue is collected in the same way.

use std::{collections::BTreeSet, time::SystemTime};

use acemq::{
    itinerary::Itinerary,
    replay::QueuedMessage,
    topology::names::{PARKED, dead_letter_queue, delay_of, home_of, parking_queue},
};

use super::{
    ranking::Rank,
    sources::Sources,
    state::State,
    story::{Gap, Link, Place, Remedy, Step, Tone},
};
use crate::{
    commands::dlq::unanswered::{self, is_unanswered},
    output::{counted, elapsed, timestamp_in_seconds},
    search::{Fields, Match, Term},
};

/// A dead letter without its body.
pub(super) struct Letter {
    pub(super) id: Option<String>,
    pub(super) message_type: String,
    pub(super) correlation_id: Option<String>,
    pub(super) causation_id: Option<String>,
    pub(super) published_at: Option<SystemTime>,
    pub(super) failed_at: Option<SystemTime>,
    pub(super) matched: Option<Match>,
    /// The queue in which it failed.
    pub(super) home: String,
    /// How many steps of a pipeline it has passed.
    pub(super) passed: Option<usize>,
    /// The queue that holds it.
    pub(super) queue: String,
    fingerprint: String,
    position: u64,
    attempt: u32,
    reason: Option<String>,
    due_at: Option<SystemTime>,
}

/// Collects the dead letters that contain the term, and those of the messages already found.
pub(crate) struct Letters {
    term: Term,
    ids: BTreeSet<String>,
    limit: usize,
    /// Those that have one of the ids as their own, causation or correlation id.
    pub(super) related: Vec<Letter>,
    /// The closest and newest others that contain the term.
    pub(super) matching: Vec<Letter>,
    pub(super) omitted: Vec<Rank>,
    pub(super) has_more_related: bool,
    /// The queues that were searched completely.
    pub(crate) read: BTreeSet<String>,
    /// The queues that may hold messages which were not searched.
    pub(crate) unread: BTreeSet<String>,
    pub(super) gaps: Vec<Gap>,
}

/// Bounds the copies and follow-ups of known messages, beyond the limit of matches.
const MAX_RELATED: usize = 500;

impl Letters {
    pub(super) fn new(term: Term, ids: BTreeSet<String>, limit: usize) -> Self {
        Self {
            term,
            ids,
            limit,
            related: Vec::new(),
            matching: Vec::new(),
            omitted: Vec::new(),
            has_more_related: false,
            read: BTreeSet::new(),
            unread: BTreeSet::new(),
            gaps: Vec::new(),
        }
    }

    /// Records what was not searched in one queue, or else in any.
    pub(crate) fn gap(&mut self, queue: Option<&str>, text: impl Into<String>) {
        self.gap_with(queue, text.into(), Remedy::Repeat);
    }

    pub(super) fn gap_with(&mut self, queue: Option<&str>, text: String, remedy: Remedy) {
        self.gaps.push(Gap { queue: queue.map(str::to_owned), text, remedy });
    }

    /// Every wanted dead letter contains one of these.
    pub(crate) fn terms(&self) -> Vec<Term> {
        let ids = self.ids.iter().filter_map(|id| Term::new(id));
        [self.term.clone()].into_iter().chain(ids.filter(|id| *id != self.term)).collect()
    }

    /// Keeps the message if it is wanted, and returns whether it is.
    pub(crate) fn offer(&mut self, message: &QueuedMessage, fields: &Fields<'_>) -> bool {
        let envelope = message.envelope();
        let matched = fields.find(&self.term);
        let id = message.has_id().then(|| message.id());
        let links = [id, envelope.causation_id(), Some(envelope.correlation_id())];
        let is_related = links.into_iter().flatten().any(|link| self.ids.contains(link));
        if !is_related && matched.is_none() {
            return false;
        }
        let queue = message.queue();
        let position = message.position();
        let kept = if is_related { &mut self.related } else { &mut self.matching };
        if kept.iter().any(|letter| letter.queue == queue && letter.position == position) {
            return true;
        }
        let slip = Itinerary::of(envelope).ok().flatten().map(|slip| slip.done().len());
        let home = match delay_of(queue) {
            Some((home, _)) => home,
            None => message.replay_target(home_of(queue).unwrap_or(queue)),
        };
        kept.push(Letter {
            id: id.map(str::to_owned),
            message_type: envelope.message_type().to_owned(),
            correlation_id: id.map(|_| envelope.correlation_id().to_owned()),
            causation_id: envelope.causation_id().map(str::to_owned),
            published_at: message.timestamp(),
            failed_at: message.failed_at(),
            matched,
            home: home.to_owned(),
            passed: slip.or_else(|| envelope.route().map(|route| route.position)),
            queue: queue.to_owned(),
            fingerprint: message.fingerprint(),
            position,
            attempt: envelope.attempt(),
            reason: message.reason().map(str::to_owned),
            due_at: message.retry_at(),
        });
        if kept.len() > if is_related { self.limit + MAX_RELATED } else { self.limit } {
            let last = (0..kept.len()).min_by_key(|&index| kept[index].rank()).unwrap_or_default();
            self.omitted.push(kept.remove(last).rank());
            self.has_more_related |= is_related;
        }
        true
    }
}

/// The dead-letter and parking queues of a queue, unless it is one.
pub(super) fn letter_queues(name: &str) -> Vec<String> {
    match home_of(name) {
        Some(_) => vec![name.to_owned()],
        None => vec![dead_letter_queue(name), parking_queue(name)],
    }
}

impl Letter {
    pub(super) fn rank(&self) -> Rank {
        Rank::new(
            self.matched.as_ref(),
            self.failed_at,
            self.id.as_ref().unwrap_or(&self.fingerprint),
        )
        .in_trouble(delay_of(&self.queue).is_none())
    }

    pub(super) fn is_parked(&self) -> bool {
        self.queue.ends_with(PARKED)
    }

    pub(super) fn step(&self, sources: &Sources) -> Step {
        let Self { queue, position, .. } = self;
        if delay_of(queue).is_some() {
            return self.waiting_step(sources);
        }
        let state = if self.is_parked() { State::Parked } else { State::DeadLettered };
        let selector = match &self.id {
            Some(id) => id_flag(id),
            None => vec!["--position".to_owned(), position.to_string()],
        };
        let selector = Vec::from_iter(selector.iter().map(String::as_str));
        let (advice, command) = match self.reason.as_deref().is_some_and(is_unanswered) {
            true => (unanswered::ADVICE.to_owned(), "dlq discard"),
            false => (format!("fix the cause, then replay it to {}", self.home), "dlq replay"),
        };
        let mut step = Step::new(state, Tone::Bad, Place::queue(&self.home))
            .at(self.failed_at)
            .details([
                self.reason.clone().unwrap_or_else(|| "no reason was recorded".to_owned()),
                format!("in {queue} after {}", counted(self.attempt.into(), "attempt")),
            ])
            .fix(advice, sources.on_broker(command, &selector, queue));
        step.link = Some(Link::Letter {
            queue: queue.clone(),
            fingerprint: self.fingerprint.clone(),
            position: *position,
        });
        step
    }

    fn waiting_step(&self, sources: &Sources) -> Step {
        let Self { queue, home, attempt, due_at, .. } = self;
        let due = match due_at.map(|at| at.elapsed()) {
            None => "no due time was recorded".to_owned(),
            Some(Ok(late)) => format!("due {} ago", elapsed(late)),
            Some(Err(ahead)) => format!("due in {}", elapsed(ahead.duration())),
        };
        let reason = self.reason.as_ref().map(|reason| format!("; {reason}")).unwrap_or_default();
        let until = due_at.map(|at| format!(" until {}", timestamp_in_seconds(at)));
        let mut step = Step::new(State::Retrying, Tone::Pending, Place::queue(home))
            .at(self.failed_at)
            .detail(format!("{due}{reason}"))
            .detail(format!("attempt {attempt} waits in {queue}{}", until.unwrap_or_default()));
        step.due_at = *due_at;
        let Some(selector) = self.id.as_deref().map(id_flag) else { return step };
        let selector = Vec::from_iter(selector.iter().map(String::as_str));
        let command = sources.on_broker("retries now", &selector, home);
        step.fix("wait, or fix the cause and retry it now".to_owned(), command)
    }
}

fn id_flag(id: &str) -> Vec<String> {
    match id.starts_with('-') {
        true => vec![format!("--id={id}")],
        false => vec!["--id".to_owned(), id.to_owned()],
    }
}
