//! Finds the saga instances that match, or that sent a matching message.

use std::cmp::Reverse;

use acemq::{SagaInstance, SagaInstances, SagaStatus};
use acemq_sql::{SqlSagaStore, search::SagaSearch};

use super::{
    scope::to_the_second,
    sources::{Sources, Table},
    story::{Entry, Kind, Link, Step, Tone},
    tracer::Tracer,
};
use crate::{
    commands::saga::view::{decisive, name, reason},
    database::on_database,
    search::{Fields, Match},
};

/// How many candidates per status are read and decoded.
const CANDIDATES: usize = 200;
const INSTANCES_PER_READ: usize = 50;

type Sagas = Table<dyn SagaSearch>;

impl Tracer<'_> {
    /// Adds the instances that the term names as `SAGA/ID` or `ID`, and the newest that contain it.
    pub(super) async fn find_sagas(&mut self) {
        let (term, limit) = (&self.question.term, self.question.limit);
        for table in &self.sources.sagas {
            let names = self.coverage.ask(table, table.search.names()).await.unwrap_or_default();
            let keys = names.iter().map(|saga| format!("{saga}/{}", term.typed()));
            self.add_instances(table, keys.chain([term.typed().to_owned()]).collect()).await;
            if !self.is_text_search {
                continue;
            }
            let found = table.search.candidates(term.folded(), self.question.window(), CANDIDATES);
            let found = self.coverage.ask(table, found).await.unwrap_or_default();
            if found.is_partial {
                self.coverage
                    .gap_in(table, "only the most recently changed instances were searched");
            }
            let mut matching = self.new_entries(table, found.ids).await;
            matching.retain(|entry| entry.matched.is_some());
            if matching.len() > limit {
                matching.sort_by_key(|entry| Reverse(entry.at));
                matching.truncate(limit);
                let gap = format!("more than {limit} instances match; only the newest are shown");
                self.coverage.gap_in(table, &gap);
            }
            self.sagas.extend(matching);
        }
    }

    /// Adds the instances whose key is the correlation id of a message.
    pub(super) async fn add_sending_sagas(&mut self) {
        let keys = Vec::from_iter(self.messages.iter().filter_map(|it| it.correlation_id.clone()));
        for table in &self.sources.sagas {
            self.add_instances(table, keys.clone()).await;
        }
    }

    async fn add_instances(&mut self, table: &Sagas, keys: Vec<String>) {
        let keys = self.coverage.ask(table, table.search.existing(&keys)).await.unwrap_or_default();
        let entries = self.new_entries(table, keys).await;
        self.sagas.extend(entries);
    }

    /// Reads the instances that the story does not have yet.
    async fn new_entries(&mut self, table: &Sagas, mut keys: Vec<String>) -> Vec<Entry> {
        let (place, mut entries) = (self.sources.place(table), Vec::new());
        let known = self.sagas.iter().filter(|it| it.steps.iter().any(|step| step.place == place));
        let known = Vec::from_iter(known.filter_map(|it| it.id.clone()));
        keys.retain(|key| !known.contains(key));
        for keys in keys.chunks(INSTANCES_PER_READ) {
            let instances = self.coverage.ask(table, read(self.sources, table, keys)).await;
            for instance in instances.unwrap_or_default() {
                let matched = Fields::of_saga(&instance).find(&self.question.term);
                entries.push(entry(self.sources, table, &instance, matched));
            }
        }
        entries
    }
}

async fn read(
    sources: &Sources,
    table: &Sagas,
    keys: &[String],
) -> acemq::Result<Vec<SagaInstance>> {
    let mut instances = Vec::new();
    on_database!(&sources.databases[table.database], pool => {
        let store = SqlSagaStore::new(pool.clone());
        let store = match table.name.split_once('.') {
            Some((schema, name)) => store.schema(schema)?.table(name)?,
            None => store.table(&table.name)?,
        };
        for key in keys {
            let Some((saga, id)) = key.split_once('/') else { continue };
            instances.extend(SagaInstances::of(saga, &store).find(id).await?);
        }
    });
    Ok(instances)
}

fn entry(
    sources: &Sources,
    table: &Sagas,
    instance: &SagaInstance,
    matched: Option<Match>,
) -> Entry {
    let (key, place) = (name(instance), sources.place(table));
    let database = &sources.names[table.database];
    let step = match instance.status {
        _ if instance.is_abandoned => Step::new("abandoned", Tone::Unknown, place),
        SagaStatus::Completed => Step::new("completed", Tone::Good, place),
        SagaStatus::Compensated => Step::new("compensated", Tone::Unknown, place),
        SagaStatus::Compensating => Step::new("compensating", Tone::Pending, place),
        SagaStatus::Waiting => Step::new("waiting", Tone::Pending, place),
        SagaStatus::Unresolved => Step::new("unresolved", Tone::Bad, place).fix(
            format!("fix the cause, then retry the compensation in {database}"),
            sources.on_table(table, "saga resolve", &["--retry"], Some(&key)),
        ),
        _ => Step::new("running", Tone::Pending, place),
    };
    let due = instance.due_at.filter(|_| !instance.is_held && instance.waits_until.is_none());
    let mut step = step
        .at(Some(instance.updated_at))
        .details(decisive(instance).map(|step| format!("at step {}", step.name)))
        .details(reason(instance))
        .details(due.map(|at| format!("due at {}", to_the_second(at))));
    let (saga, id) = (instance.saga.clone(), instance.id.clone());
    step.link =
        Some(Link::Saga { table: table.name.clone(), saga, id }).filter(|_| table.database == 0);
    Entry {
        kind: Kind::Saga,
        id: Some(key),
        message_type: None,
        correlation_id: None,
        causation_id: None,
        depth: 0,
        at: Some(instance.created_at),
        matched,
        steps: vec![step],
        notes: Vec::new(),
    }
}
