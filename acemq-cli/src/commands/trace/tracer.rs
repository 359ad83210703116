//! Runs a trace: first the databases, then the caller's dead letters, then each message's state.

use std::{collections::HashMap, mem};

use super::{
    broker::Broker,
    completion,
    coverage::Coverage,
    delivery::Evidence,
    headline::headline,
    instance::Instance,
    letters::{Letter, Letters},
    message::Message,
    question::Question,
    ranking::{Hidden, Ranking},
    sources::Sources,
    state::State,
    story::{Entry, Gap, Kind, Place, Remedy, Step, Story, Tone, arranged},
};
use crate::{avro::Registry, output::timestamp, search::Fit};

pub(crate) struct Tracer<'a> {
    pub(super) question: &'a Question,
    pub(super) sources: &'a Sources,
    pub(super) registry: &'a Registry,
    pub(super) coverage: Coverage<'a>,
    pub(super) ranking: Ranking,
    pub(super) messages: Vec<Message<'a>>,
    pub(super) sagas: Vec<Instance<'a>>,
    /// Whether published records and finished sagas are searched for the term, and not only asked
    /// for it as an id. The others always are, because one that is stuck changes the answer.
    pub(super) searches_history: bool,
    pub(crate) broker: Broker,
    pub(super) evidence: HashMap<String, Evidence>,
}

impl<'a> Tracer<'a> {
    /// Finds the records and sagas. Nothing fails: a source that does not answer becomes a gap.
    pub(crate) async fn start(
        question: &'a Question,
        sources: &'a Sources,
        registry: &'a Registry,
        broker: Broker,
    ) -> Self {
        let mut tracer = Self {
            question,
            sources,
            registry,
            coverage: Coverage::new(sources),
            ranking: Ranking::new(question.limit, question.is_loose),
            messages: Vec::new(),
            sagas: Vec::new(),
            searches_history: true,
            broker,
            evidence: HashMap::new(),
        };
        tracer.find_matches().await;
        tracer.add_follow_ups(tracer.sagas.iter().map(Instance::as_cause).collect()).await;
        let mut first = 0;
        while first < tracer.messages.len() {
            let next = tracer.messages.len();
            tracer.locate(first).await;
            let causes = tracer.messages[first..].iter().filter_map(Message::as_cause);
            tracer.add_follow_ups(causes.collect()).await;
            first = next;
        }
        tracer
    }

    /// The collector to which the caller offers dead letters.
    pub(crate) fn letters(&self) -> Letters {
        let ids = self.messages.iter().filter_map(|message| message.id.clone());
        let ids = ids.chain(self.sagas.iter().map(|saga| saga.key.clone()));
        Letters::new(self.question.term.clone(), ids.collect(), self.question.limit)
    }

    pub(crate) async fn finish(mut self, mut letters: Letters) -> Story {
        self.add_letters(&mut letters).await;
        self.add_sending_sagas().await;
        self.coverage.find_replicas().await;
        let messages = mem::take(&mut self.messages);
        let mut entries = Vec::from_iter(self.sagas.iter().map(|saga| saga.entry(self.sources)));
        for message in &messages {
            entries.push(self.entry(message, &messages, &mut letters).await);
        }
        entries
            .iter_mut()
            .flat_map(|entry| &mut entry.steps)
            .for_each(|step| self.doubt_replica(step));
        let searched = self.scope(&letters).await;
        // Named queues have been reported by their reader.
        if self.broker.named().next().is_none() {
            for queue in self.broker.exclusive_with_messages() {
                let gap = "it is exclusive, so only its own connection can read it".to_owned();
                letters.gap_with(Some(queue), gap, Remedy::None);
            }
        }
        self.story(arranged(entries), searched, letters.gaps)
    }

    fn story(mut self, entries: Vec<Entry>, searched: Vec<String>, letter_gaps: Vec<Gap>) -> Story {
        let best = self.ranking.best;
        let Hidden { looser, in_trouble, is_limited } = self.ranking.missing_from(&entries);
        if is_limited {
            let gap = format!("more than {} match; only the newest are shown", self.question.limit);
            self.coverage.gap_with(gap, Remedy::Limit);
        }
        let gaps = Vec::from_iter(self.coverage.gaps.into_iter().chain(letter_gaps));
        let term = self.question.term.typed();
        let (tone, headline) = match headline(&entries, best, gaps.is_empty()) {
            None if !entries.is_empty() => (Tone::Unknown, format!("an inbox has the key {term}")),
            None => (Tone::Unknown, format!("no match for {term} in what was searched")),
            Some(_) if best == Fit::Part => {
                (Tone::Unknown, format!("no exact match; {term} is only part of other values"))
            }
            Some((Tone::Good | Tone::Gone, line)) if !gaps.is_empty() => {
                (Tone::Unknown, format!("{line}, but the trace is incomplete"))
            }
            Some(headline) => headline,
        };
        let tone = match tone {
            Tone::Good | Tone::Gone if in_trouble > 0 => Tone::Unknown,
            tone => tone,
        };
        let headline = match in_trouble {
            0 => headline,
            1 => format!("{headline}; 1 hidden result is in trouble"),
            count => format!("{headline}; {count} hidden results are in trouble"),
        };
        let mut fixes = Vec::new();
        for fix in
            entries.iter().flat_map(|entry| &entry.steps).filter_map(|step| step.fix.as_ref())
        {
            if !fixes.contains(fix) {
                fixes.push(fix.clone());
            }
        }
        let named = Vec::from_iter(self.broker.named());
        fixes.extend(completion::fixes(&gaps, self.question, self.sources, &named));
        Story {
            headline,
            tone,
            entries,
            looser,
            is_by_id: !self.searches_history,
            searched,
            gaps,
            fixes,
        }
    }

    /// Keeps the closest matches among the records, keys and sagas.
    async fn find_matches(&mut self) {
        self.messages = self.records_by_id(&[self.question.term.typed().to_owned()]).await;
        let is_record = !self.messages.is_empty();
        self.searches_history = !is_record || self.question.has_period;
        self.search_records().await;
        self.find_sagas().await;
        let purged = if is_record { None } else { self.known_by_key().await };
        if purged.is_some() {
            self.ranking.best = Fit::Whole;
        }
        self.ranking.consider(self.sagas.iter().map(Instance::rank));
        self.ranking.select(&mut self.messages, Message::rank);
        self.ranking.select(&mut self.sagas, Instance::rank);
        self.messages.extend(purged);
    }

    /// An inbox may know an id whose record is purged, or was never in an outbox.
    async fn known_by_key(&mut self) -> Option<Message<'a>> {
        let id = Some(self.question.term.typed().to_owned());
        self.messages.push(Message { id, ..Message::default() });
        self.locate(self.messages.len() - 1).await;
        let message = self.messages.pop()?;
        let keys = message.keys.values().chain(&message.shared_key);
        let at = keys.filter_map(|key| key.recorded_at).min()?;
        Some(Message { at: Some(at), ..message })
    }

    /// Adds a record, unless it is known.
    pub(super) fn add(&mut self, message: Message<'a>) {
        let table = |message: &Message<'a>| {
            message.record.as_ref().map(|record| (record.table.database, &record.table.name))
        };
        if !self
            .messages
            .iter()
            .any(|known| known.id == message.id && table(known) == table(&message))
        {
            self.messages.push(message);
        }
    }

    /// Finds the bound queues and the keys of the messages from `first` on.
    async fn locate(&mut self, first: usize) {
        for index in first..self.messages.len() {
            let message = &mut self.messages[index];
            let mut routes = Vec::new();
            if let Some(address) = message.address() {
                for (exchange, key) in &address.stops {
                    routes.push(self.broker.routes(exchange, key, &address.headers).await);
                }
            }
            // A queue may have handled it under a binding that is gone.
            let mut queues = self.broker.work_queues();
            queues.extend(routes.iter().flat_map(|routes| routes.queues.iter().cloned()));
            queues.extend(message.letters.iter().map(|letter| letter.home.clone()));
            message.routes = routes;
            self.add_keys(index, queues).await;
            self.add_replay_keys(index).await;
        }
    }

    async fn add_letters(&mut self, letters: &mut Letters) {
        let mut found = mem::take(&mut letters.matching);
        let mut related = mem::take(&mut letters.related);
        let floor = self.ranking.floor();
        self.ranking.consider(found.iter().map(Letter::rank));
        // A dead letter matches more closely than anything in the tables.
        if self.ranking.floor() > floor {
            self.ranking.omit(self.messages.drain(..).map(|message| message.rank()));
            self.ranking.omit(self.sagas.drain(..).map(|saga| saga.rank()));
            found.append(&mut related);
        } else if letters.has_more_related {
            let gap = "there are more dead letters and retries than shown".to_owned();
            self.coverage.gap_with(gap, Remedy::Limit);
        }
        self.ranking.select(&mut found, Letter::rank);
        self.ranking.omit(letters.omitted.drain(..));
        found.append(&mut related);

        let first = self.messages.len();
        // A record outside the window is still found by its id.
        let ids = Vec::from_iter(found.iter().filter_map(|letter| letter.id.clone()));
        self.records_by_id(&ids).await.into_iter().for_each(|message| self.add(message));
        for letter in found {
            let known = self.messages.iter().position(|message| message.is_original_of(&letter));
            let index = known.unwrap_or_else(|| {
                self.messages.push(Message::of_letter(&letter));
                self.messages.len() - 1
            });
            let message = &mut self.messages[index];
            message.matched = message.matched.take().or_else(|| letter.matched.clone());
            message.letters.push(letter);
        }
        self.locate(first).await;
    }

    async fn entry(
        &mut self,
        message: &Message<'_>,
        all: &[Message<'_>],
        letters: &mut Letters,
    ) -> Entry {
        let queues = self.queue_steps(message, all, letters).await;
        if message.is_published() {
            for doubt in message.routes.iter().flat_map(|routes| &routes.doubts) {
                let is_blind = self.broker.blindness() == Some(doubt);
                let remedy = if is_blind { Remedy::Management } else { Remedy::None };
                let gap = format!("the bound queues are not all known: {doubt}");
                self.coverage.gap_with(gap, remedy);
            }
        }
        Entry {
            message_type: message.message_type.clone(),
            correlation_id: message.correlation_id.clone(),
            causation_id: message.causation_id.clone(),
            matched: message.matched.clone(),
            notes: notes(message, self.coverage.has_every_outbox()),
            saga_step: message.saga_step.clone(),
            steps: message.outbox_step(self.sources).into_iter().chain(queues).collect(),
            ..Entry::new(Kind::Message, message.id.clone(), message.at)
        }
    }

    /// On a replica that lags, only a final state is certain.
    fn doubt_replica(&self, step: &mut Step) {
        let Place::Table { database, .. } = &step.place else { return };
        let lags =
            self.coverage.replicas.iter().any(|&index| self.sources.names[index] == *database);
        if lags && step.is_held_up() {
            step.details.insert(0, format!("a replica has it as {}", step.state));
            (step.state, step.tone, step.fix) = (State::Unknown, Tone::Unknown, None);
        }
    }
}

fn notes(message: &Message<'_>, has_every_outbox: bool) -> Vec<String> {
    let mut notes = Vec::new();
    if message.record.is_none() && message.id.is_some() {
        let note = match has_every_outbox {
            true => "no given outbox has it: it was purged, sent directly, or is elsewhere",
            false => "its record may be in an outbox that was not searched",
        };
        notes.push(note.to_owned());
    }
    if message
        .routes
        .first()
        .is_some_and(|routes| routes.queues.is_empty() && routes.doubts.is_empty())
    {
        notes.push("no queue in this virtual host is bound to it now".to_owned());
        let unroutable = "it went to another virtual host or an earlier binding, or was unroutable";
        notes.extend(message.is_published().then(|| unroutable.to_owned()));
    }
    let shared = message.shared_key.as_ref().filter(|key| key.is_confirmed);
    let handled = shared.and_then(|key| key.recorded_at).map(timestamp);
    notes.extend(
        handled.map(|at| format!("handled at {at} by a consumer whose keys name no queue")),
    );
    notes
}
