//! The criteria for listing instances.

use std::time::Duration;

use crate::saga::durable::{
    journal::journal_json::Mark,
    store::{SagaQuery, status::SagaStatus},
};

const DEFAULT_LIMIT: usize = 100;

/// A filter for [`SagaInstances::list`](crate::saga::SagaInstances::list).
#[derive(Clone, Debug)]
#[must_use = "a filter does nothing until it is given to `list`"]
pub struct SagaFilter {
    statuses: Vec<SagaStatus>,
    marks: Vec<Mark>,
    unchanged_for: Duration,
    pub(crate) limit: usize,
}

impl SagaFilter {
    /// Matches all instances, with a limit of 100.
    pub fn new() -> Self {
        Self {
            statuses: Vec::new(),
            marks: Vec::new(),
            unchanged_for: Duration::ZERO,
            limit: DEFAULT_LIMIT,
        }
    }

    /// Matches this status. Call it again to match additional statuses.
    pub fn status(mut self, status: SagaStatus) -> Self {
        if !self.statuses.contains(&status) {
            self.statuses.push(status);
        }
        self
    }

    /// Matches unfinished instances.
    pub fn going_on(self) -> Self {
        self.status(SagaStatus::Running)
            .status(SagaStatus::Waiting)
            .status(SagaStatus::Compensating)
    }

    /// Matches only instances that have [halted](crate::saga::SagaInstance::is_halted). The store selects
    /// them before the limit applies. Add [`retrying`](Self::retrying) or [`stranded`](Self::stranded)
    /// to match those too.
    pub fn halted(self) -> Self {
        self.marked(Mark::Halted)
    }

    /// Like [`halted`](Self::halted), for instances that are [retrying](crate::saga::SagaInstance::retrying).
    pub fn retrying(self) -> Self {
        self.marked(Mark::Retrying)
    }

    /// Like [`halted`](Self::halted), for instances that are [stranded](crate::saga::SagaInstance::stranded).
    pub fn stranded(self) -> Self {
        self.marked(Mark::Stranded)
    }

    fn marked(mut self, mark: Mark) -> Self {
        if !self.marks.contains(&mark) {
            self.marks.push(mark);
        }
        self
    }

    /// Matches instances unchanged for at least `age`.
    pub fn unchanged_for(mut self, age: Duration) -> Self {
        self.unchanged_for = age;
        self
    }

    /// Limits the number of results. Default 100.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }

    /// The store's queries, each with the mark that its instances must have. No two overlap.
    pub(crate) fn queries(&self, saga: &str) -> Vec<(SagaQuery, Option<Mark>)> {
        let all = SagaStatus::ALL;
        let statuses = if self.statuses.is_empty() { &all[..] } else { &self.statuses };
        let mut queries = Vec::new();
        for &status in statuses {
            let query = SagaQuery {
                saga: saga.to_owned(),
                status,
                unchanged_for: self.unchanged_for,
                limit: self.limit,
            };
            let marks = self.marks.iter().filter(|mark| mark.statuses().contains(&status));
            queries.extend(marks.map(|&mark| (query.clone(), Some(mark))));
            if self.marks.is_empty() {
                queries.push((query, None));
            }
        }
        queries
    }
}

impl Default for SagaFilter {
    fn default() -> Self {
        Self::new()
    }
}
