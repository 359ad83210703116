//! What a trace has learnt about one message.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use acemq::{HeaderValue, Headers, OutboxRecord, itinerary::Itinerary, management::Routes};
use acemq_sql::{
    RecordState,
    search::{Key, OutboxSearch, Record},
};

use super::{
    letters::Letter,
    ranking::Rank,
    sources::{Sources, Table},
    state::State,
    story::{Link, Step, Tone},
};
use crate::{
    commands::outbox::records::destination,
    output::{counted, elapsed},
    search::Match,
};

/// A record that waits for longer than this suggests that no relay runs.
const LATE: Duration = Duration::from_secs(60);

/// An id, and the times at which its follow-ups would have been added.
pub(super) type Cause = (String, Vec<SystemTime>);

#[derive(Default)]
pub(super) struct Message<'a> {
    pub(super) id: Option<String>,
    pub(super) message_type: Option<String>,
    pub(super) correlation_id: Option<String>,
    pub(super) causation_id: Option<String>,
    pub(super) ordering_key: Option<String>,
    /// The saga step that has sent it.
    pub(super) saga_step: Option<String>,
    /// How many steps of a pipeline its run had passed when it was sent.
    pub(super) passed: Option<usize>,
    pub(super) at: Option<SystemTime>,
    pub(super) matched: Option<Match>,
    pub(super) record: Option<Stored<'a>>,
    pub(super) letters: Vec<Letter>,
    /// The queues that are bound to each of its record's [stops](Address::stops).
    pub(super) routes: Vec<Routes>,
    /// Its idempotency keys, by queue.
    pub(super) keys: BTreeMap<String, Key>,
    /// Its bare id as a key, which names no queue.
    pub(super) shared_key: Option<Key>,
}

/// An outbox record without its body.
pub(super) struct Stored<'a> {
    pub(super) table: &'a Table<dyn OutboxSearch>,
    pub(super) state: RecordState,
    pub(super) published_at: Option<SystemTime>,
    /// The error is why the row cannot be read.
    pub(super) address: Result<Address, String>,
    attempts: u32,
    last_error: Option<String>,
    timer: Option<String>,
}

pub(super) struct Address {
    /// An exchange and routing key: the record's own, then those of a pipeline's later steps.
    pub(super) stops: Vec<(String, String)>,
    pub(super) headers: Headers,
}

/// How many steps the record's pipeline run has passed, and the stops after the record's own.
fn run_of(record: &OutboxRecord) -> Option<(usize, Vec<(String, String)>)> {
    let header = |name: &str| record.headers().get(name);
    if let Some(slip) = header(Itinerary::HEADER) {
        let slip = Itinerary::parse(slip.as_str()?).ok()?;
        let later = slip.steps().iter().skip(1);
        let later = later.map(|stop| (stop.exchange().to_owned(), stop.routing_key().to_owned()));
        return Some((slip.done().len(), later.collect()));
    }
    let number = |value: &HeaderValue| value.as_i64().or_else(|| value.as_str()?.parse().ok());
    let passed = header("x-acemq-route-position").map_or(Some(0), number)?.try_into().ok()?;
    let later = header("x-acemq-route")?.as_str()?.split(',').skip(passed).skip(1);
    Some((passed, later.map(|step| (record.exchange().to_owned(), step.to_owned())).collect()))
}

impl<'a> Message<'a> {
    pub(super) fn of_record(table: &'a Table<dyn OutboxSearch>, found: Record) -> Self {
        let Record { entry, state, published_at } = found;
        let record = entry.record.as_ref();
        let header = |name: &str| {
            record.ok()?.headers().get(name).and_then(HeaderValue::as_str).map(str::to_owned)
        };
        let (passed, later) = record.ok().and_then(run_of).unzip();
        let address = record.map_err(ToString::to_string).map(|record| {
            let own = (record.exchange().to_owned(), record.routing_key().to_owned());
            let stops = [own].into_iter().chain(later.unwrap_or_default()).collect();
            Address { stops, headers: record.headers().clone() }
        });
        Self {
            message_type: header("x-acemq-type"),
            correlation_id: header("x-acemq-correlation"),
            causation_id: header("x-acemq-causation"),
            ordering_key: record.ok().and_then(OutboxRecord::ordering_key).map(str::to_owned),
            saga_step: header("acemq-saga-step"),
            passed,
            at: record.ok().map(|record| record.created_at()).or(published_at),
            record: Some(Stored {
                table,
                state,
                published_at,
                address,
                attempts: entry.attempts,
                last_error: entry.last_error,
                timer: record.ok().and_then(|record| record.timer_name()).map(str::to_owned),
            }),
            id: Some(entry.id),
            ..Self::default()
        }
    }

    pub(super) fn of_letter(letter: &Letter) -> Self {
        Self {
            id: letter.id.clone(),
            message_type: Some(letter.message_type.clone()).filter(|name| !name.is_empty()),
            correlation_id: letter.correlation_id.clone(),
            causation_id: letter.causation_id.clone(),
            passed: letter.passed,
            at: letter.published_at.or(letter.failed_at),
            ..Self::default()
        }
    }

    pub(super) fn rank(&self) -> Rank {
        let has_failed = self.record.as_ref().is_some_and(|record| record.attempts > 0);
        Rank::new(self.matched.as_ref(), self.sent_at(), self.id.as_deref().unwrap_or_default())
            .in_trouble(has_failed && !self.is_published())
    }

    pub(super) fn address(&self) -> Option<&Address> {
        self.record.as_ref()?.address.as_ref().ok()
    }

    /// The exchange and routing key of its record.
    pub(super) fn destination(&self) -> Option<(&str, &str)> {
        self.address()?.stops.first().map(|(exchange, key)| (&**exchange, &**key))
    }

    /// Whether the letter is a copy of it. A consumer parks a message of another type that has its id.
    pub(super) fn is_original_of(&self, letter: &Letter) -> bool {
        let has_other_type =
            self.message_type.as_ref().is_some_and(|own| *own != letter.message_type);
        let collides = has_other_type && letter.is_parked() && letter.passed.is_none();
        self.id.is_some() && self.id == letter.id && !collides
    }

    pub(super) fn has_id(&self, id: &str) -> bool {
        self.id.as_deref() == Some(id)
    }

    pub(super) fn is_published(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.state == RecordState::Published)
    }

    /// Whether it may have reached a queue that its routes lack.
    pub(super) fn may_be_anywhere(&self) -> bool {
        let is_unknown = |routes: &Routes| routes.queues.is_empty() || !routes.doubts.is_empty();
        self.routes.is_empty() || self.is_published() && self.routes.iter().any(is_unknown)
    }

    /// When it was published, or else created.
    pub(super) fn sent_at(&self) -> Option<SystemTime> {
        self.record.as_ref().and_then(|record| record.published_at).or(self.at)
    }

    /// `None` if no consumer can have received it.
    pub(super) fn as_cause(&self) -> Option<Cause> {
        let handled = self.keys.values().filter_map(|key| key.recorded_at);
        let id = self.id.clone().filter(|_| self.is_published() || !self.keys.is_empty())?;
        Some((id, self.sent_at().into_iter().chain(handled).collect()))
    }

    pub(super) fn outbox_step(&self, sources: &Sources) -> Option<Step> {
        let id = self.id.as_deref()?;
        let record = self.record.as_ref()?;
        let Stored { table, state, attempts, .. } = *record;
        let place = sources.place(table);
        let database = &sources.names[table.database];
        let failure = record.last_error.as_ref().map(|error| match attempts {
            0 => format!("retried after this error: {error}"),
            _ => format!("{} failed: {error}", counted(attempts.into(), "attempt")),
        });
        let max_attempts = sources.max_attempts.map(|attempts| attempts.to_string());
        let flags =
            Vec::from_iter(max_attempts.iter().flat_map(|attempts| ["--max-attempts", attempts]));
        let command = |command, id| sources.on_table(table, command, &flags, id);
        let is_late = self.at.and_then(|at| at.elapsed().ok()).is_some_and(|age| age > LATE);
        let step = match state {
            RecordState::Published => Step::new(State::Published, Tone::Good, place),
            RecordState::Exhausted => Step::new(State::Stuck, Tone::Bad, place).fix(
                format!("fix the cause, then retry {id} in {database}"),
                command("outbox retry", Some(id)),
            ),
            _ if attempts > 0 => Step::new(State::Failing, Tone::Bad, place).fix(
                format!("fix the cause; the relay of {database} then retries {id}"),
                command("outbox show", Some(id)),
            ),
            RecordState::Waiting if is_late => Step::new(State::Waiting, Tone::Pending, place).fix(
                format!("check that {database} has a relay, and no stuck record ahead of {id}"),
                command("outbox status", None),
            ),
            RecordState::Claimed => {
                Step::new(State::Waiting, Tone::Pending, place).detail("a relay has claimed it")
            }
            RecordState::Scheduled => Step::new(State::Scheduled, Tone::Pending, place),
            _ => Step::new(State::Waiting, Tone::Pending, place),
        };
        let address = self.destination().map(|(exchange, key)| destination(exchange, key));
        let due = self.at.and_then(|at| at.duration_since(SystemTime::now()).ok());
        let due = due.filter(|_| state == RecordState::Scheduled);
        let link = Link::Record { table: table.name.clone(), id: id.to_owned() };
        let mut step = step
            .at(self.sent_at())
            .details(failure.filter(|_| state != RecordState::Published))
            .details(due.map(|due| format!("due in {}", elapsed(due))))
            .details(record.address.as_ref().err().cloned())
            .details(address.map(|address| format!("to {address}")))
            .details(record.timer.as_ref().map(|name| format!("timer {name}")));
        step.link = (table.database == 0).then_some(link);
        Some(step)
    }
}
