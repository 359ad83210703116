//! Bounds each database call, and records what was and was not searched.

use std::{collections::HashSet, time::Duration};

use acemq::ErrorKind;
use tokio::time::timeout;

use super::{
    sources::{Sources, Table, may_lag},
    story::{Gap, Remedy},
};
use crate::{
    failure::{is_lost, why_lost},
    store::without_ddl,
};

/// Lets the server's statement timeout end a call first.
const GRACE: Duration = Duration::from_secs(2);

pub(super) struct Coverage<'a> {
    pub(super) sources: &'a Sources,
    pub(super) searched: Vec<String>,
    pub(super) gaps: Vec<Gap>,
    /// The databases that may lack recent changes.
    pub(super) replicas: HashSet<usize>,
    /// Each further call to these would wait for the same timeout.
    failed: HashSet<(usize, String)>,
    unreachable: HashSet<usize>,
    missing: HashSet<(usize, String)>,
}

impl<'a> Coverage<'a> {
    pub(super) fn new(sources: &'a Sources) -> Self {
        Self {
            sources,
            searched: Vec::new(),
            gaps: Vec::new(),
            replicas: HashSet::new(),
            failed: HashSet::new(),
            unreachable: HashSet::new(),
            missing: HashSet::new(),
        }
    }

    /// Records a gap that the same trace closes once its cause is gone.
    pub(super) fn gap(&mut self, text: String) {
        self.gap_with(text, Remedy::Repeat);
    }

    pub(super) fn gap_with(&mut self, text: String, remedy: Remedy) {
        let gap = Gap { queue: None, text, remedy };
        if !self.gaps.contains(&gap) {
            self.gaps.push(gap);
        }
    }

    pub(super) fn gap_in<S: ?Sized>(&mut self, table: &Table<S>, text: &str, remedy: Remedy) {
        self.gap_with(format!("{}: {text}", self.name(table)), remedy);
    }

    /// Whether a record that was not found is in none of the outboxes.
    pub(super) fn has_every_outbox(&self) -> bool {
        let outboxes = &self.sources.outboxes;
        let is_current =
            |table: &Table<_>| !self.has_failed(table) && !self.replicas.contains(&table.database);
        !outboxes.is_empty() && outboxes.iter().all(is_current)
    }

    pub(super) fn name<S: ?Sized>(&self, table: &Table<S>) -> String {
        self.sources.place(table).name()
    }

    pub(super) fn has_failed<S: ?Sized>(&self, table: &Table<S>) -> bool {
        self.unreachable.contains(&table.database) || self.failed.contains(&key(table))
    }

    /// `None` if the table is missing or has failed. A failure becomes a gap.
    pub(super) async fn ask<S: ?Sized, T>(
        &mut self,
        table: &Table<S>,
        query: impl Future<Output = acemq::Result<T>>,
    ) -> Option<T> {
        if self.has_failed(table) || self.missing.contains(&key(table)) {
            return None;
        }
        let limit = self.sources.timeout;
        let why = match timeout(limit + GRACE, query).await {
            Ok(Ok(answer)) => return Some(answer),
            Ok(Err(error)) if error.kind() == ErrorKind::NotFound => {
                self.missing.insert(key(table));
                return None;
            }
            Ok(Err(error)) if is_lost(&error) => {
                self.unreachable.insert(table.database);
                let name = &self.sources.names[table.database];
                self.gap(format!("database {name} is unavailable: {}", why_lost(&error)));
                return None;
            }
            Ok(Err(error)) => without_ddl(&error),
            Err(_elapsed) => format!("no response within {limit:?}"),
        };
        self.failed.insert(key(table));
        self.gap_in(table, &why, Remedy::Repeat);
        None
    }

    /// Reports the replicas that may lag.
    pub(super) async fn find_replicas(&mut self) {
        let Sources { databases, names, timeout: limit, .. } = self.sources;
        for (index, (database, name)) in databases.iter().zip(names).enumerate() {
            if self.unreachable.contains(&index) {
                continue;
            }
            match timeout(*limit + GRACE, may_lag(database)).await {
                Ok(Ok(false)) => continue,
                Ok(Ok(true)) => self.gap(format!(
                    "database {name} is a replica, and may lack recent changes; use its primary"
                )),
                Ok(Err(_)) | Err(_) => {
                    self.gap(format!("database {name} did not tell whether it is a replica"));
                }
            }
            self.replicas.insert(index);
        }
    }

    /// Reports the named tables that no database has, and the databases without any table.
    pub(super) fn report_missing(&mut self) {
        let Sources { outboxes, inboxes, sagas, names, .. } = self.sources;
        let tables = (outboxes.iter().map(|table| (key(table), table.is_named)))
            .chain(inboxes.iter().map(|table| (key(table), table.is_named)))
            .chain(sagas.iter().map(|table| (key(table), table.is_named)));
        let (missing, others): (Vec<_>, Vec<_>) =
            tables.partition(|(key, _)| self.missing.contains(key));
        for ((database, name), is_named) in missing {
            if is_named && !others.iter().any(|((_, other), _)| *other == name) {
                self.gap(format!("no database has a table {name} that this user can see"));
            } else if !others.iter().any(|((other, _), _)| *other == database) {
                let name = &names[database];
                self.gap(format!(
                    "database {name} has no outbox, inbox or saga table that this user can see"
                ));
            }
        }
    }
}

fn key<S: ?Sized>(table: &Table<S>) -> (usize, String) {
    (table.database, table.name.clone())
}
