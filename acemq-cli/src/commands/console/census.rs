//! Counts the open saga instances of a table. The overview, the tabs and the badges all use it, so
//! each instance is in the same single group everywhere.
//!
//! The groups are `unresolved`, `halted`, `stranded`, `retrying` and `overdue`, and otherwise the
//! status. A corrupt instance counts as stranded if it is among the 200 least or most recently
//! changed of its saga and status. The pages mark a count that a limit has cut short with `+`.

use std::{collections::BTreeSet, iter::Sum};

use acemq::saga::{SagaFilter, SagaInstance, SagaStatus};
use acemq_sql::search::Tally;

use super::stores::Stores;
use crate::{
    commands::saga::{
        diagnosis::diagnose,
        trouble::{FINISHED, Trouble, UNFINISHED, by_urgency},
    },
    failure::Result,
};

/// How many instances each query reads, except for the later pages of a list.
pub(super) const READ: usize = 200;
/// The kinds of trouble that no status reveals.
const MARKED: [Trouble; 3] = [Trouble::Halted, Trouble::Stranded, Trouble::Retrying];

/// An instance's trouble, or else its status.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Group {
    Trouble(Trouble),
    /// No worker has claimed it when it was due.
    Overdue,
    Status(SagaStatus),
}

impl Group {
    pub(super) fn of(instance: &SagaInstance) -> Self {
        match Trouble::of(instance) {
            // A finished instance needs no attention, even if its state is corrupt.
            _ if FINISHED.contains(&instance.status) => Self::Status(instance.status),
            Some(trouble) => Self::Trouble(trouble),
            None if diagnose(instance).overdue.is_some() => Self::Overdue,
            None => Self::of_status(instance.status),
        }
    }

    fn of_status(status: SagaStatus) -> Self {
        match status {
            SagaStatus::Unresolved => Self::Trouble(Trouble::Unresolved),
            status => Self::Status(status),
        }
    }

    pub(super) fn is_trouble(self) -> bool {
        matches!(self, Self::Trouble(_))
    }

    pub(super) fn is_healthy(self) -> bool {
        matches!(self, Self::Status(_))
    }
}

/// A count that a limit may have cut short.
#[derive(Clone, Copy, Default)]
pub(super) struct Count {
    pub(super) known: u64,
    pub(super) has_more: bool,
}

impl Sum for Count {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |sum, count| Self {
            known: sum.known + count.known,
            has_more: sum.has_more || count.has_more,
        })
    }
}

#[derive(Default)]
pub(super) struct Census {
    /// Every saga with an open instance, even if only one was counted.
    pub(super) sagas: BTreeSet<String>,
    /// Those that were read, the most urgent first.
    pub(super) instances: Vec<SagaInstance>,
    counts: Vec<(Group, Count)>,
}

impl Census {
    /// Counts the unfinished and unresolved instances of one saga, or of all. Each query reads up
    /// to `limit` of them.
    pub(super) async fn take(
        stores: &Stores,
        table: &str,
        only: Option<&str>,
        limit: usize,
    ) -> Result<Self> {
        let mut census = Self::default();
        let tallies = stores.tallies(table).await?;
        for tallies in tallies.chunk_by(|a, b| a.saga == b.saga) {
            let saga = &tallies[0].saga;
            census.sagas.insert(saga.clone());
            if only.is_some_and(|only| only != saga) {
                continue;
            }
            for status in UNFINISHED.into_iter().chain([SagaStatus::Unresolved]) {
                let own = Vec::from_iter(tallies.iter().filter(|tally| tally.status == status));
                census.add(stores, table, &own, limit).await?;
            }
        }
        by_urgency(&mut census.instances);
        census.instances.sort_by_cached_key(|instance| Group::of(instance).is_healthy());
        Ok(census)
    }

    /// The number of instances in the wanted groups.
    pub(super) fn count(&self, is_wanted: impl Fn(Group) -> bool) -> Count {
        self.counts.iter().filter(|(group, _)| is_wanted(*group)).map(|(_, count)| *count).sum()
    }

    /// Adds the instances of tallies that have the same saga and status.
    async fn add(
        &mut self,
        stores: &Stores,
        table: &str,
        tallies: &[&Tally],
        limit: usize,
    ) -> Result {
        let Some(&&Tally { ref saga, status, .. }) = tallies.first() else { return Ok(()) };
        let limited = |filter: SagaFilter| filter.status(status).limit(limit);
        // The database cannot select corrupt instances, or healthy ones.
        let mut found = stores.instances(table, saga, &limited(SagaFilter::new())).await?;
        let mut total = found.len() as u64;
        let mut cut = Vec::new();
        let overdue: u64 = tallies.iter().map(|tally| tally.overdue).sum();
        if found.len() == limit {
            total = tallies.iter().map(|tally| tally.count).sum();
            found.extend(stores.newest(table, Some(saga), status, READ).await?);
            for trouble in MARKED.into_iter().filter(|it| it.statuses().contains(&status)) {
                let marked = stores.instances(table, saga, &limited(trouble.filter())).await?;
                cut.extend((marked.len() == limit).then_some(Group::Trouble(trouble)));
                found.extend(marked);
            }
            if overdue > 0 {
                let late = stores.overdue(table, saga, status, limit).await?;
                cut.extend((late.len() == limit).then_some(Group::Overdue));
                found.extend(late);
            }
            by_urgency(&mut found);
        }

        let read = |group| found.iter().filter(|it| Group::of(it) == group).count() as u64;
        let troubles = MARKED.map(|trouble| {
            let count = match (trouble, cut.contains(&Group::Trouble(trouble))) {
                (Trouble::Halted, true) => {
                    Count { known: tallies.iter().map(|tally| tally.halted).sum(), has_more: false }
                }
                (_, has_more) => Count { known: read(Group::Trouble(trouble)), has_more },
            };
            (Group::Trouble(trouble), count)
        });
        let Count { known: troubled, has_more } = troubles.iter().map(|(_, count)| *count).sum();
        let overdue = match cut.contains(&Group::Overdue) {
            // The tallies also count the overdue instances that are in trouble.
            true if !has_more => {
                let in_trouble = found.iter().filter(|it| Group::of(it).is_trouble());
                let in_both = in_trouble.filter(|it| diagnose(it).overdue.is_some()).count();
                Count { known: overdue.saturating_sub(in_both as u64), has_more }
            }
            has_more => Count { known: read(Group::Overdue), has_more },
        };
        let rest = Group::of_status(status);
        let known =
            if has_more { read(rest) } else { total.saturating_sub(troubled + overdue.known) };
        self.counts.extend(troubles);
        self.counts.extend([(Group::Overdue, overdue), (rest, Count { known, has_more })]);
        self.instances.append(&mut found);
        Ok(())
    }
}
