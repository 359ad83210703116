//! The outbox and saga tables, on whichever database is configured.

use std::time::{Duration, SystemTime};

use acemq::{
    outbox::{OutboxCounts, OutboxStore as _, SharedOutboxStore},
    saga::{SagaFilter, SagaInstance, SagaInstances, SagaResolution, SagaStatus},
};
use acemq_sql::{
    OutboxEntry, RecordState, SqlDatabase, SqlOutbox, SqlSagaStore,
    search::{SagaSearch, Tally},
};
use sqlx::Pool;

use super::calls::{CALL_TIMEOUT, ChangeError, bounded_call, bounded_change};
use crate::{
    commands::{
        doctor,
        saga::{diagnosis::OVERDUE, effects::STILL_RUNNING, resume::at_step, trouble},
    },
    context::Context,
    database::{Database, TableArguments, at_table, on_database},
    exit::Exit,
    failure::{Failure, Result},
};

/// How many of the newest instances per status supply the names of the sagas.
const NAMED_BY: usize = 1_000;

pub(super) struct Stores {
    pub(super) database: Database,
    pub(super) outboxes: Vec<(String, SharedOutboxStore)>,
    outbox_places: Vec<(String, TableArguments)>,
    max_attempts: Option<u32>,
    sagas: Vec<(String, TableArguments)>,
}

/// An operator's change to a saga instance.
pub(super) struct Resolution {
    pub(super) table: String,
    pub(super) saga: String,
    pub(super) id: String,
    pub(super) change: SagaChange,
    /// The instance's `updated_at` in the preview.
    pub(super) seen: SystemTime,
}

pub(super) enum SagaChange {
    Cancel { reason: String },
    RuleOutPivot { note: String },
    Resume,
    Abandon { note: String },
    Resolve { step: String, note: String },
    Retry { step: String },
}

impl Stores {
    pub(super) fn new(
        database: Database,
        arguments: &doctor::Stores,
        context: &Context,
    ) -> Result<Self> {
        let [outbox_places, sagas] =
            [arguments.outbox_tables(), arguments.saga_tables()].map(|tables| {
                Vec::from_iter(tables.iter().map(|table| (table.name.to_owned(), table.place())))
            });
        let mut outboxes = Vec::new();
        let max_attempts = arguments.max_attempts(context);
        for (name, place) in &outbox_places {
            let outbox = on_database!(&database, pool => {
                SharedOutboxStore::new(sql_outbox(pool, place, max_attempts)?)
            });
            outboxes.push((name.clone(), outbox));
        }
        Ok(Self { database, outboxes, outbox_places, max_attempts, sagas })
    }

    pub(super) async fn record(&self, table: &str, id: &str) -> Result<(OutboxEntry, RecordState)> {
        let place = named(&self.outbox_places, table)?;
        let found = on_database!(&self.database, pool => {
            let outbox = sql_outbox(pool, place, self.max_attempts)?;
            let entry = bounded_call(outbox.entries(&[id])).await?.pop();
            entry.zip(bounded_call(outbox.state_of(id)).await?)
        });
        found.ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("record {id} is not in {table}"))
                .help("it may have been purged or discarded")
        })
    }

    pub(super) fn outbox(&self, table: &str) -> Result<&SharedOutboxStore> {
        named(&self.outboxes, table)
    }

    /// The same outbox, in which every record that has failed once counts as stuck.
    pub(super) fn failed_once(&self, table: &str) -> Result<SharedOutboxStore> {
        let place = named(&self.outbox_places, table)?;
        Ok(on_database!(&self.database, pool => {
            SharedOutboxStore::new(sql_outbox(pool, place, Some(1))?)
        }))
    }

    /// How many records have failed and have attempts left, given the table's other counts.
    pub(super) async fn failing(&self, table: &str, counts: &OutboxCounts) -> Result<u64> {
        if counts.pending() == counts.exhausted {
            return Ok(0);
        }
        let failed = bounded_call(self.failed_once(table)?.counts()).await?.exhausted;
        Ok(failed.saturating_sub(counts.exhausted))
    }

    pub(super) fn saga_tables(&self) -> Vec<String> {
        self.sagas.iter().map(|(name, _)| name.clone()).collect()
    }

    /// The instances of a saga that match the filter, the least recently updated first.
    pub(super) async fn instances(
        &self,
        table: &str,
        saga: &str,
        filter: &SagaFilter,
    ) -> Result<Vec<SagaInstance>> {
        let place = named(&self.sagas, table)?;
        on_database!(&self.database, pool => {
            let store = at_table!(SqlSagaStore::new(pool.clone()), place);
            bounded_call(SagaInstances::of(saga, &store).list(filter)).await
        })
    }

    /// Up to `limit` instances of one saga or of all, the most recently updated first.
    pub(super) async fn newest(
        &self,
        table: &str,
        saga: Option<&str>,
        status: SagaStatus,
        limit: usize,
    ) -> Result<Vec<SagaInstance>> {
        bounded_call(self.saga_queries(table)?.newest(saga, status, Duration::ZERO, limit)).await
    }

    /// Up to `limit` instances that no worker has claimed when due, the least recently updated first.
    pub(super) async fn overdue(
        &self,
        table: &str,
        saga: &str,
        status: SagaStatus,
        limit: usize,
    ) -> Result<Vec<SagaInstance>> {
        bounded_call(self.saga_queries(table)?.overdue(saga, status, OVERDUE, limit)).await
    }

    /// The sagas of the most recently updated instances.
    pub(super) async fn recent_sagas(&self, table: &str) -> Result<Vec<String>> {
        Ok(bounded_call(self.saga_queries(table)?.names(NAMED_BY)).await?.ids)
    }

    /// Counts the unfinished and unresolved instances.
    pub(super) async fn tallies(&self, table: &str) -> Result<Vec<Tally>> {
        bounded_call(trouble::tallies(&*self.saga_queries(table)?)).await
    }

    /// Counts up to `limit` instances with this status.
    pub(super) async fn count(&self, table: &str, status: SagaStatus, limit: u64) -> Result<u64> {
        bounded_call(self.saga_queries(table)?.count(status, limit)).await
    }

    fn saga_queries(&self, table: &str) -> Result<Box<dyn SagaSearch>> {
        let place = named(&self.sagas, table)?;
        Ok(on_database!(&self.database, pool => trouble::queries(pool, place, CALL_TIMEOUT)?))
    }

    pub(super) async fn halted_at(
        &self,
        table: &str,
        saga: &str,
        step: &str,
    ) -> Result<Vec<SagaInstance>> {
        let place = named(&self.sagas, table)?;
        on_database!(&self.database, pool => {
            let store = at_table!(SqlSagaStore::new(pool.clone()), place);
            let halted = SagaFilter::new().halted();
            bounded_call(at_step(&SagaInstances::of(saga, &store), halted, step)).await
        })
    }

    pub(super) async fn instance(&self, table: &str, saga: &str, id: &str) -> Result<SagaInstance> {
        let place = named(&self.sagas, table)?;
        let found = on_database!(&self.database, pool => {
            let store = at_table!(SqlSagaStore::new(pool.clone()), place);
            bounded_call(SagaInstances::of(saga, &store).find(id)).await?
        });
        found.ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("saga {saga} has no instance {id}"))
        })
    }

    /// Returns `false`, and changes nothing, if the instance has changed since the preview.
    pub(super) async fn resolve(
        &self,
        resolution: &Resolution,
    ) -> std::result::Result<bool, ChangeError> {
        let Resolution { table, saga, id, change, seen } = resolution;
        if self.instance(table, saga, id).await?.updated_at != *seen {
            return Ok(false);
        }
        let place = named(&self.sagas, table)?;
        let outcome = on_database!(&self.database, pool => {
            let store = at_table!(SqlSagaStore::new(pool.clone()), place);
            let instances = SagaInstances::of(saga, &store);
            match change {
                SagaChange::Cancel { reason } => {
                    bounded_change(instances.cancel(id, reason)).await?
                }
                SagaChange::RuleOutPivot { note } => {
                    bounded_change(instances.rule_out_pivot(id, note)).await?
                }
                SagaChange::Resume => bounded_change(instances.resume(id)).await?,
                SagaChange::Abandon { note } => bounded_change(instances.abandon(id, note)).await?,
                SagaChange::Resolve { step, note } => {
                    bounded_change(instances.resolve(id, step, note)).await?
                }
                SagaChange::Retry { step } => {
                    bounded_change(instances.retry_compensation(id, step)).await?
                }
            }
        });
        if let (SagaChange::Abandon { .. }, SagaResolution::GoesOn) = (change, outcome) {
            let failure = Failure::new(Exit::Failed, STILL_RUNNING);
            return Err(failure.help("nothing was changed; try again later").into());
        }
        Ok(outcome == SagaResolution::Done)
    }
}

fn sql_outbox<DB: SqlDatabase>(
    pool: &Pool<DB>,
    place: &TableArguments,
    max_attempts: Option<u32>,
) -> Result<SqlOutbox<DB>> {
    let outbox = at_table!(SqlOutbox::new(pool.clone()), place);
    Ok(match max_attempts {
        Some(max_attempts) => outbox.max_attempts(max_attempts),
        None => outbox,
    })
}

fn named<'a, T>(tables: &'a [(String, T)], name: &str) -> Result<&'a T> {
    let found = tables.iter().find(|(table, _)| table == name).map(|(_, table)| table);
    found.ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("the console does not watch a table {name}"))
            .help("name it with --outbox-table or --saga-table")
    })
}
