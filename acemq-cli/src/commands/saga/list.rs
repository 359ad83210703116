//! `acemq saga list`: unresolved and running instances.

use std::{num::NonZeroUsize, time::Duration};

use acemq::{SagaFilter, SagaInstance, SagaInstances, SagaStatus};
use acemq_sql::{SqlDatabase, SqlSagaStore};
use clap::Args;

use super::view::{InstanceView, decisive, name, shortened};
use crate::{
    failure::Result,
    output::{Output, Table, escape::quoted},
    store::{Store, age},
};

/// List unresolved and unfinished instances
///
/// Unresolved instances come first, then the least recently updated.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct List {
    /// Only the instances of this saga
    saga: Option<String>,
    /// Only instances with a step that could not be compensated
    #[arg(long, group = "which")]
    unresolved: bool,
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
    /// Maximum number of rows
    #[arg(long, value_name = "COUNT", default_value = "50")]
    limit: NonZeroUsize,
}

const EXAMPLES: &str = "\
Examples:
  acemq saga list --unresolved
  acemq saga list booking --status waiting --unchanged-for 1h";

impl List {
    pub(super) async fn run(
        self,
        sagas: &SqlSagaStore<impl SqlDatabase>,
        store: &Store<'_>,
    ) -> Result {
        let limit = self.limit.get();
        // The extra row shows whether the list is truncated.
        let filter = SagaFilter::new().limit(limit.saturating_add(1));
        let filter = filter.unchanged_for(self.unchanged_for.unwrap_or_default());
        let mut found = Vec::new();
        for status in SagaStatus::ALL.into_iter().filter(|status| self.wants(*status)) {
            let filter = filter.clone().status(status);
            let names = match &self.saga {
                Some(saga) => vec![saga.clone()],
                None => store.bounded_call(sagas.sagas_with(status)).await?,
            };
            for saga in names {
                found.extend(
                    store.bounded_call(SagaInstances::of(saga, sagas).list(&filter)).await?,
                );
            }
        }
        found.sort_by_key(|found| (found.status != SagaStatus::Unresolved, found.updated_at));
        self.print(&found[..found.len().min(limit)], store.output())?;
        if found.len() > limit {
            store.output().warn(format!("showing the first {limit}; increase --limit for more"));
        }
        if let Some(first) = found.first().filter(|first| first.status == SagaStatus::Unresolved) {
            let show = store.command(&format!("show {}", quoted(&name(first))));
            store.advise(format!("{show} shows the steps left to compensate"));
        }
        Ok(())
    }

    fn wants(&self, status: SagaStatus) -> bool {
        match status {
            _ if !self.status.is_empty() => self.status.contains(&status),
            SagaStatus::Unresolved => true,
            _ if status.is_over() => self.all,
            _ => !self.unresolved,
        }
    }

    fn print(&self, instances: &[SagaInstance], output: &Output) -> Result {
        if output.is_json() {
            return instances.iter().try_for_each(|found| output.object(&InstanceView::of(found)));
        }
        let mut table = Table::new(["instance", "status", "unchanged", "step", "reason"]).keyed();
        for instance in instances {
            let step = decisive(instance);
            let reason = step.and_then(|step| {
                step.compensation.failure.as_deref().or(step.attempts.failure.as_deref())
            });
            table.row([
                name(instance),
                instance.status.to_string(),
                age(instance.updated_at),
                step.map(|step| step.name.clone()).unwrap_or_default(),
                instance.fault.as_deref().or(reason).map(shortened).unwrap_or_default(),
            ]);
        }
        let hint = if self.all { "" } else { "; --all lists every status" };
        output.table(&table, &format!("no instance matches{hint}"))
    }
}

fn status(text: &str) -> std::result::Result<SagaStatus, String> {
    SagaStatus::from_stored(&text.to_ascii_uppercase()).ok_or_else(|| {
        let known = SagaStatus::ALL.map(|status| status.to_string());
        format!("expected one of {}", known.join(", "))
    })
}
