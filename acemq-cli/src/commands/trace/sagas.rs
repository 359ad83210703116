//! Finds the saga instances that match, or that sent a matching message.

use std::time::UNIX_EPOCH;

use acemq::saga::{SagaInstance, SagaInstances};
use acemq_sql::{
    SqlSagaStore,
    search::{SagaSearch, Window},
};

use super::{
    instance::Instance,
    sources::{Sources, Table},
    story::{Fix, Remedy},
    tracer::Tracer,
};
use crate::{database::on_database, search::Fields};

/// How many candidates per status are read and decoded.
const CANDIDATES: usize = 200;
/// How many of the newest instances per status supply the names of the sagas. No index has them all.
const NAMED_BY: usize = 1_000;
const INSTANCES_PER_READ: usize = 50;
/// A window in which no instance has finished.
const NO_HISTORY: Window = Window { since: UNIX_EPOCH, until: Some(UNIX_EPOCH) };

type Sagas = Table<dyn SagaSearch>;

impl<'a> Tracer<'a> {
    /// Adds the instances that the term names as `SAGA/ID` or `ID`, and those that contain it.
    pub(super) async fn find_sagas(&mut self) {
        let term = &self.question.term;
        for table in &self.sources.sagas {
            let names =
                self.coverage.ask(table, table.search.names(NAMED_BY)).await.unwrap_or_default();
            if names.is_partial {
                let table = self.coverage.name(table);
                self.coverage.searched.push(format!(
                    "{table} by id, for the sagas of the {NAMED_BY} newest instances per status; \
                     SAGA/ID finds any instance"
                ));
            }
            let keys = names.ids.iter().map(|saga| format!("{saga}/{}", term.typed()));
            self.add_existing(table, keys.chain([term.typed().to_owned()]).collect()).await;
            let window = if self.searches_history { self.question.window() } else { NO_HISTORY };
            let found = table.search.candidates(term.folded(), window, CANDIDATES);
            let found = self.coverage.ask(table, found).await.unwrap_or_default();
            if found.is_partial {
                let flags = ["--all", &format!("--search={}", term.typed())];
                let search = Fix {
                    advice: "search the other saga instances".to_owned(),
                    command: self.sources.on_table(table, "saga list", &flags, None),
                };
                let gap = "only the most recently changed instances were searched";
                self.coverage.gap_in(table, gap, Remedy::Search(search));
            }
            self.add_instances(table, found.ids).await;
        }
    }

    /// Adds the instances whose key is the correlation id of a message.
    pub(super) async fn add_sending_sagas(&mut self) {
        let keys = Vec::from_iter(
            self.messages.iter().filter_map(|message| message.correlation_id.clone()),
        );
        for table in &self.sources.sagas {
            self.add_existing(table, keys.clone()).await;
        }
    }

    async fn add_existing(&mut self, table: &'a Sagas, keys: Vec<String>) {
        let keys = self.coverage.ask(table, table.search.existing(&keys)).await.unwrap_or_default();
        self.add_instances(table, keys).await;
    }

    /// Reads the instances that the story does not have yet.
    async fn add_instances(&mut self, table: &'a Sagas, mut keys: Vec<String>) {
        let known = self.sagas.iter().filter(|saga| std::ptr::eq(saga.table, table));
        keys.retain(|key| !known.clone().any(|saga| saga.key == *key));
        for keys in keys.chunks(INSTANCES_PER_READ) {
            let instances = self.coverage.ask(table, read(self.sources, table, keys)).await;
            for instance in instances.unwrap_or_default() {
                let matched = Fields::of_saga(&instance).find(&self.question.term);
                self.sagas.push(Instance::new(table, instance, matched));
            }
        }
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
