//! `acemq outbox timers`: delayed records that no relay has claimed.

use std::{collections::HashMap, num::NonZeroUsize};

use acemq::OutboxRecord;
use acemq_sql::{SqlDatabase, SqlOutbox};
use clap::Args;
use serde_json::json;

use super::records::{BATCH, destination};
use crate::{
    failure::Result,
    output::{Table, elapsed, timestamp},
    store::Store,
};

/// List waiting timers, earliest first
///
/// Includes delayed records without a name, and the next occurrence of each recurring message.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Timers {
    /// Only the timer with exactly this name
    name: Option<String>,
    /// Maximum number of rows
    #[arg(long, value_name = "COUNT", default_value = "50")]
    limit: NonZeroUsize,
}

const EXAMPLES: &str = "\
Examples:
  acemq outbox timers
  acemq outbox timers cart-17:idle
  acemq outbox timers --limit 1000 --json";

impl Timers {
    pub(super) async fn run(
        self,
        outbox: &SqlOutbox<impl SqlDatabase>,
        store: &Store<'_>,
    ) -> Result {
        let output = store.output();
        let limit = self.limit.get();
        let waiting = outbox.waiting_timers(self.name.as_deref(), limit.saturating_add(1));
        let waiting = store.bounded_call(waiting).await?;
        let ids: Vec<&str> = waiting.iter().take(limit).map(String::as_str).collect();

        let mut table = Table::new(["id", "name", "to", "due"]).keyed();
        for ids in ids.chunks(BATCH) {
            let entries = store.bounded_call(outbox.entries_without_bodies(ids)).await?;
            let mut by_id: HashMap<_, _> =
                entries.into_iter().map(|entry| (entry.id.clone(), entry)).collect();
            for entry in ids.iter().filter_map(|&id| by_id.remove(id)) {
                match entry.record {
                    Ok(record) if output.is_json() => output.object(&json!({
                        "id": record.id(),
                        "name": record.timer_name(),
                        "exchange": record.exchange(),
                        "routing_key": record.routing_key(),
                        "due_at": timestamp(record.created_at()),
                    }))?,
                    Ok(record) => table.row(cells(&record)),
                    Err(error) => output.warn(error.to_string()),
                }
            }
        }
        if !output.is_json() {
            output.table(&table, "no timer is waiting")?;
        }
        if waiting.len() > limit {
            output.warn(format!("showing the first {limit}; increase --limit for more"));
        }
        Ok(())
    }
}

fn cells(record: &OutboxRecord) -> [String; 4] {
    let due = match record.created_at().elapsed() {
        Ok(age) => format!("{} ago", elapsed(age)),
        Err(ahead) => format!("in {}", elapsed(ahead.duration())),
    };
    [
        record.id().to_owned(),
        record.timer_name().unwrap_or_default().to_owned(),
        destination(record.exchange(), record.routing_key()),
        due,
    ]
}
