//! Runs a trace: first the databases, then the caller's dead letters, then each message's state.

use std::{
    collections::{BTreeSet, HashMap},
    mem,
    time::Duration,
};

use super::{
    broker::Broker,
    coverage::Coverage,
    delivery::{self, Evidence},
    letters::Letters,
    message::Message,
    question::Question,
    sources::Sources,
    story::{Entry, Kind, Step, Story, Tone, arranged},
};
use crate::{
    avro::Registry,
    commands::dlq::{DEAD_LETTERS, PARKED},
    output::timestamp,
};

pub(crate) struct Tracer<'a> {
    pub(super) question: &'a Question,
    pub(super) sources: &'a Sources,
    pub(super) registry: &'a Registry,
    pub(super) coverage: Coverage<'a>,
    pub(super) messages: Vec<Message<'a>>,
    pub(super) sagas: Vec<Entry>,
    /// Whether the tables are searched for the term, and not only asked for it as an id.
    pub(super) is_text_search: bool,
    pub(super) broker: Broker,
    evidence: HashMap<String, Evidence>,
}

impl<'a> Tracer<'a> {
    /// Finds the outbox records. Nothing fails: a source that does not answer becomes a gap.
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
            messages: Vec::new(),
            sagas: Vec::new(),
            is_text_search: true,
            broker,
            evidence: HashMap::new(),
        };
        tracer.messages = tracer.records_by_id(&[question.term.typed().to_owned()]).await;
        tracer.is_text_search = tracer.messages.is_empty() || question.has_period;
        if tracer.is_text_search {
            tracer.search_records().await;
        }
        tracer.find_sagas().await;
        // A saga's messages have the instance's key as their correlation id.
        let sagas = tracer.sagas.iter().filter_map(|it| {
            let changed = it.steps.iter().filter_map(|step| step.at);
            Some((it.id.clone()?, it.at.into_iter().chain(changed).collect()))
        });
        tracer.add_follow_ups(sagas.collect()).await;
        let mut first = 0;
        while first < tracer.messages.len() {
            let next = tracer.messages.len();
            tracer.locate(first).await;
            tracer
                .add_follow_ups(
                    tracer.messages[first..].iter().filter_map(Message::as_cause).collect(),
                )
                .await;
            first = next;
        }
        tracer
    }

    /// The collector to which the caller offers dead letters.
    pub(crate) fn letters(&self) -> Letters {
        let ids = self.messages.iter().filter_map(|it| it.id.clone()).collect();
        Letters::new(self.question.term.clone(), ids, self.question.limit)
    }

    /// Records something that the caller could not search.
    pub(crate) fn gap(&mut self, gap: String) {
        self.coverage.gap(gap);
    }

    pub(crate) async fn finish(mut self, mut letters: Letters) -> Story {
        self.add_letters(&mut letters).await;
        self.add_bare_keys().await;
        self.add_sending_sagas().await;
        let mut entries = mem::take(&mut self.sagas);
        for message in mem::take(&mut self.messages) {
            entries.push(self.entry(message, &letters).await);
        }
        let searched = self.scope(&letters).await;
        let (entries, mut fixes) = (arranged(entries), Vec::new());
        for fix in entries.iter().flat_map(|it| &it.steps).filter_map(|it| it.fix.as_ref()) {
            if !fixes.contains(fix) {
                fixes.push(fix.clone());
            }
        }
        Story { entries, searched, gaps: self.coverage.gaps, fixes }
    }

    /// Adds a record, unless it is known.
    pub(super) fn add(&mut self, message: Message<'a>) {
        let table =
            |it: &Message<'a>| it.record.as_ref().map(|it| (it.table.database, &it.table.name));
        if !self.messages.iter().any(|it| it.id == message.id && table(it) == table(&message)) {
            self.messages.push(message);
        }
    }

    /// Finds the bound queues and the keys of the messages from `first` on.
    async fn locate(&mut self, first: usize) {
        for index in first..self.messages.len() {
            let message = &mut self.messages[index];
            if let Some(address) = message.record.as_ref().and_then(|it| it.address.as_ref().ok()) {
                message.routes = self.broker.routes(address, &mut self.coverage).await;
            }
            // A queue may have handled it under a binding that is gone.
            let mut others = self.broker.work_queues();
            others.extend(message.letters.iter().map(|letter| letter.home.clone()));
            self.add_keys(index, others).await;
        }
    }

    async fn add_letters(&mut self, letters: &mut Letters) {
        if letters.has_more {
            self.gap("more dead letters match; only the newest are shown".to_owned());
        }
        let first = self.messages.len();
        let found = [mem::take(&mut letters.related), mem::take(&mut letters.matching)];
        // A record outside the window is still found by its id.
        let ids = Vec::from_iter(found.iter().flatten().filter_map(|it| it.id.clone()));
        self.records_by_id(&ids).await.into_iter().for_each(|message| self.add(message));
        for letter in found.into_iter().flatten() {
            let is_same = |it: &Message<'_>| it.id.is_some() && it.id == letter.id;
            let index = self.messages.iter().position(is_same).unwrap_or_else(|| {
                self.messages.push(Message::of_letter(&letter));
                self.messages.len() - 1
            });
            let message = &mut self.messages[index];
            message.matched = message.matched.take().or_else(|| letter.matched.clone());
            message.letters.push(letter);
        }
        self.locate(first).await;
    }

    /// An inbox may know an id whose record is purged, or was never in an outbox.
    async fn add_bare_keys(&mut self) {
        let (id, index) = (self.question.term.typed(), self.messages.len());
        if !self.messages.iter().any(|message| message.has_id(id)) {
            self.messages.push(Message { id: Some(id.to_owned()), ..Message::default() });
            self.locate(index).await;
            self.messages.pop_if(|message| {
                let keys = message.keys.values().chain(&message.shared_key);
                message.at = keys.filter_map(|key| key.recorded_at).min();
                message.at.is_none()
            });
        }
    }

    async fn entry(&mut self, message: Message<'a>, letters: &Letters) -> Entry {
        let mut steps = Vec::from_iter(message.letters.iter().map(|it| it.step(self.sources)));
        let mut settled = BTreeSet::from_iter(message.letters.iter().map(|it| &it.home));
        for (queue, key) in &message.keys {
            if let Some(step) = delivery::with_key(queue, key, message.message_type.as_deref()) {
                settled.insert(queue);
                steps.push(step);
            }
        }
        steps.sort_by_key(|step| step.at);
        let age = message.sent_at().and_then(|at| at.elapsed().ok()).unwrap_or_default();
        let routes = message.routes.iter().flatten().filter(|_| message.is_published());
        for queue in routes.filter(|queue| !settled.contains(queue)) {
            steps.push(self.unsettled(queue, age, letters).await);
        }
        steps.splice(..0, message.outbox_step(self.sources));
        let notes = notes(&message);
        let Message { id, message_type, correlation_id, causation_id, at, matched, .. } = message;
        let kind = Kind::Message;
        Entry {
            kind,
            id,
            message_type,
            correlation_id,
            causation_id,
            depth: 0,
            at,
            matched,
            steps,
            notes,
        }
    }

    async fn unsettled(&mut self, queue: &str, age: Duration, letters: &Letters) -> Step {
        let evidence = match self.evidence.get(queue) {
            Some(known) => known.clone(),
            None => self.gather(queue, letters).await,
        };
        let step = delivery::without_key(queue, age, &evidence);
        let depth = &evidence.depth;
        let advice = match depth.consumers {
            Some(0) if !depth.is_empty() => format!("start a consumer of {queue}"),
            _ if step.tone == Tone::Pending
                && depth.is_ordered
                && depth.unacknowledged > Some(0) =>
            {
                format!("the health report of {queue}'s consumer names a failing key and its error")
            }
            _ => return step,
        };
        step.fix(advice, self.sources.on_broker("doctor", &[], queue))
    }

    async fn gather(&mut self, queue: &str, letters: &Letters) -> Evidence {
        let mut unread = Vec::new();
        for name in [DEAD_LETTERS, PARKED].map(|suffix| format!("{queue}{suffix}")) {
            if letters.unread.contains(&name) {
                unread.push(name);
            } else if !letters.read.contains(&name)
                && self.broker.inspect(&name, &mut self.coverage).await.is_none_or(|it| it.0 > 0)
            {
                self.gap(format!("{name} was not read"));
                unread.push(name);
            }
        }
        let depth = self.broker.depth(queue, &mut self.coverage).await;
        let evidence = Evidence { inbox: self.inbox_of(queue).await, depth, unread };
        self.evidence.insert(queue.to_owned(), evidence.clone());
        evidence
    }
}

fn notes(message: &Message<'_>) -> Vec<String> {
    let no_record = "no given outbox has its record: it was purged, sent without an outbox, or is in \
                     another database";
    let shared = message.shared_key.as_ref().filter(|key| key.is_confirmed);
    let notes = [
        (message.record.is_none() && message.id.is_some()).then(|| no_record.to_owned()),
        message
            .routes
            .as_ref()
            .filter(|it| it.is_empty())
            .map(|_| "no queue is bound to it".to_owned()),
        (message.is_published() && message.routes.is_none())
            .then(|| "the queues that are bound to it are unknown".to_owned()),
        shared.and_then(|key| key.recorded_at).map(|at| {
            format!("handled at {} by a consumer whose keys name no queue", timestamp(at))
        }),
    ];
    notes.into_iter().flatten().collect()
}
