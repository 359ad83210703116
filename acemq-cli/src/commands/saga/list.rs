//! `acemq saga list`: unresolved and running instances.

use std::{num::NonZeroUsize, time::Duration};

use acemq::saga::{SagaFilter, SagaInstance, SagaInstances, SagaStatus, SagaStep};
use acemq_sql::{SqlDatabase, SqlSagaStore, search::SagaSearch};
use clap::Args;

use super::{
    trouble::{self, FINISHED, Trouble, urgency},
    view::{InstanceView, decisive, instance_status, is_hook, name, reason, shortened},
};
use crate::{
    exit::Exit,
    failure::{Failure, Result},
    output::{Output, Table, escape::quoted},
    search::{self, Match, SCANNED, Term},
    store::{Store, age},
};

/// List unresolved and unfinished instances
///
/// Unresolved, halted, stranded and retrying instances come first, then the least recently updated.
/// Completed and compensated instances come last, newest first.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct List {
    /// Only the instances of this saga
    saga: Option<String>,
    /// Only instances with a step that could not be compensated
    #[arg(long, group = "which")]
    unresolved: bool,
    /// Only instances that have halted at or after their pivot
    #[arg(long, group = "which")]
    halted: bool,
    /// Only instances with a stored value that a worker cannot read
    #[arg(long, group = "which")]
    stranded: bool,
    /// Only instances whose step or compensation has been failing for at least 30 seconds
    #[arg(long, group = "which")]
    retrying: bool,
    /// Filter by status: running, waiting, compensating, completed, compensated or unresolved; may
    /// be repeated
    #[arg(long, group = "which", value_delimiter = ',', value_parser = status)]
    status: Vec<SagaStatus>,
    /// Include completed and compensated instances
    #[arg(long, group = "which")]
    all: bool,
    /// Only instances unchanged for this long
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    unchanged_for: Option<Duration>,
    /// Only instances with this text in the id, input, outputs or failures, ignoring case. Covers
    /// 10,000 instances per saga and status, and exits with 1 if there are more; a whole id finds
    /// any instance
    #[arg(long, value_name = "TEXT", conflicts_with = "unchanged_for")]
    search: Option<Term>,
    /// Maximum number of rows
    #[arg(long, value_name = "COUNT", default_value = "50")]
    limit: NonZeroUsize,
}

const EXAMPLES: &str = "\
Examples:
  acemq saga list --unresolved
  acemq saga list --search 4711
  acemq saga list booking --status waiting --unchanged-for 1h";

/// An instance, and where a search found its term.
type Row = (SagaInstance, Option<Match>);

impl List {
    pub(super) async fn run(
        self,
        sagas: &SqlSagaStore<impl SqlDatabase>,
        queries: &dyn SagaSearch,
        store: &Store<'_>,
    ) -> Result {
        let limit = self.limit.get();
        let statuses =
            Vec::from_iter(SagaStatus::ALL.into_iter().filter(|status| self.wants(*status)));
        let (mut rows, is_partial) = match &self.search {
            None => (self.list(&statuses, sagas, queries, store).await?, false),
            Some(term) => {
                let found = search::sagas(sagas, queries, self.saga.as_deref(), &statuses, term);
                let found = store.bounded_call(found).await?;
                let is_any_status = self.status.is_empty() && self.trouble().is_none();
                let rows =
                    found.rows.into_iter().map(|(instance, matched)| (instance, Some(matched)));
                let rows = rows.filter(|(instance, _)| is_any_status || self.matches(instance));
                (rows.collect(), found.is_partial)
            }
        };
        rows.sort_by_key(|(instance, _)| urgency(instance));
        self.print(&rows[..rows.len().min(limit)], store.output())?;
        if rows.len() > limit {
            store.output().warn(format!("showing the first {limit}; increase --limit for more"));
        }
        if let Some((first, _)) = rows.first() {
            advise(first, store);
        }
        if is_partial {
            let text = format!(
                "the search is incomplete: it covers {SCANNED} instances per saga and status"
            );
            return Err(Failure::new(Exit::Failed, text).help("a whole id finds any instance"));
        }
        Ok(())
    }

    async fn list(
        &self,
        statuses: &[SagaStatus],
        sagas: &SqlSagaStore<impl SqlDatabase>,
        queries: &dyn SagaSearch,
        store: &Store<'_>,
    ) -> Result<Vec<Row>> {
        let mut filters = Vec::new();
        for trouble in Trouble::ALL {
            if self.trouble().is_none_or(|only| only == trouble) {
                let possible = statuses.iter().filter(|status| trouble.statuses().contains(status));
                filters.extend(possible.map(|&status| (status, trouble.filter())));
            }
        }
        if self.trouble().is_none() {
            filters.extend(statuses.iter().map(|&status| (status, SagaFilter::new())));
        }
        // The extra row shows whether the list is truncated.
        let limit = self.limit.get().saturating_add(1);
        let unchanged_for = self.unchanged_for.unwrap_or_default();
        let mut found = Vec::new();
        for (status, filter) in filters {
            let filter = filter.limit(limit).unchanged_for(unchanged_for);
            found.extend(match self.saga.as_deref() {
                saga if FINISHED.contains(&status) => {
                    store.bounded_call(queries.newest(saga, status, unchanged_for, limit)).await?
                }
                Some(saga) => {
                    store
                        .bounded_call(SagaInstances::of(saga, sagas).list(&filter.status(status)))
                        .await?
                }
                None => store.bounded_call(trouble::of_all_sagas(sagas, status, filter)).await?,
            });
        }
        trouble::by_urgency(&mut found);
        Ok(found.into_iter().map(|instance| (instance, None)).collect())
    }

    /// The only trouble to list.
    fn trouble(&self) -> Option<Trouble> {
        let flags = [
            (self.unresolved, Trouble::Unresolved),
            (self.halted, Trouble::Halted),
            (self.stranded, Trouble::Stranded),
            (self.retrying, Trouble::Retrying),
        ];
        flags.into_iter().find_map(|(is_set, trouble)| is_set.then_some(trouble))
    }

    fn wants(&self, status: SagaStatus) -> bool {
        match self.trouble() {
            Some(trouble) => trouble.statuses().contains(&status),
            None if !self.status.is_empty() => self.status.contains(&status),
            None => self.all || status == SagaStatus::Unresolved || !status.is_over(),
        }
    }

    fn matches(&self, instance: &SagaInstance) -> bool {
        match self.trouble() {
            Some(trouble) => Trouble::of(instance) == Some(trouble),
            None => self.wants(instance.status),
        }
    }

    fn print(&self, rows: &[Row], output: &Output) -> Result {
        if output.is_json() {
            return rows.iter().try_for_each(|(instance, matched)| {
                output.object(&InstanceView::of(instance).matched(matched.as_ref()))
            });
        }
        let last = if self.search.is_some() { "match" } else { "reason" };
        let mut table = Table::new(["instance", "status", "unchanged", "step", last]).keyed();
        for (instance, matched) in rows {
            let step = decisive(instance);
            let label = |step: &SagaStep| match is_hook(instance, step) {
                true => "(failure hook)".to_owned(),
                false => step.name.clone(),
            };
            table.row([
                name(instance),
                instance_status(instance),
                age(instance.updated_at),
                step.map(label).unwrap_or_default(),
                match matched {
                    Some(matched) => matched.to_string(),
                    None => shortened(&reason(instance).unwrap_or_default()),
                },
            ]);
        }
        let hint = if self.all { "" } else { "; --all lists every status" };
        output.table(&table, &format!("no instance matches{hint}"))
    }
}

fn advise(first: &SagaInstance, store: &Store<'_>) {
    let shown = match Trouble::of(first) {
        Some(Trouble::Unresolved) => "the steps left to compensate",
        Some(Trouble::Halted) => "how to continue or end it",
        _ => return,
    };
    let show = store.command(&format!("show {}", quoted(&name(first))));
    store.advise(format!("{show} shows {shown}"));
}

fn status(text: &str) -> std::result::Result<SagaStatus, String> {
    SagaStatus::from_stored(&text.to_ascii_uppercase()).ok_or_else(|| {
        let known = SagaStatus::ALL.map(|status| status.to_string());
        format!("expected one of {}", known.join(", "))
    })
}
