//! `acemq outbox stuck`: failing records and their errors.

use std::num::NonZeroUsize;

use acemq::{OutboxStore as _, StuckRecord};
use acemq_sql::{SqlDatabase, SqlOutbox};
use clap::Args;
use serde_json::json;

use super::{destination, failed_once};
use crate::{
    failure::Result,
    output::{Output, Table, timestamp},
    store::{Store, age},
};

/// List records that exhausted their attempts, oldest first, with their errors
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Stuck {
    /// Include failed records that have attempts left
    #[arg(long)]
    failing: bool,
    /// Maximum number of rows
    #[arg(long, value_name = "COUNT", default_value = "50")]
    limit: NonZeroUsize,
}

const EXAMPLES: &str = "\
Examples:
  acemq outbox stuck
  acemq outbox stuck --failing --limit 1000 --json";

impl Stuck {
    pub(super) async fn run(
        self,
        outbox: &SqlOutbox<impl SqlDatabase>,
        store: &Store<'_>,
    ) -> Result {
        let outbox = if self.failing { &failed_once(outbox) } else { outbox };
        let limit = self.limit.get();
        let records = store.bounded_call(outbox.stuck(limit)).await?;
        print(&records, store.output())?;
        if records.len() == limit {
            let all = store.bounded_call(outbox.counts()).await?.exhausted;
            if all > limit as u64 {
                store.output().warn(format!("showing {limit} of {all}; increase --limit for more"));
            }
        }
        if !records.is_empty() && !self.failing {
            let (retry, discard) = (store.command("retry --all"), store.command("discard ID"));
            store.advise(format!("fix the cause, then {retry}; {discard} deletes a record"));
        }
        Ok(())
    }
}

fn print(records: &[StuckRecord], output: &Output) -> Result {
    if output.is_json() {
        return records.iter().try_for_each(|record| {
            output.object(&json!({
                "id": record.id,
                "exchange": record.exchange,
                "routing_key": record.routing_key,
                "attempts": record.attempts,
                "created_at": record.created_at.map(timestamp),
                "reason": record.last_error,
            }))
        });
    }
    let mut table = Table::new(["id", "to", "age", "attempts", "reason"]).numbers(&[3]).keyed();
    for record in records {
        table.row([
            record.id.clone(),
            destination(&record.exchange, &record.routing_key),
            record.created_at.map(age).unwrap_or_default(),
            record.attempts.to_string(),
            record.last_error.as_deref().unwrap_or("none was recorded").to_owned(),
        ]);
    }
    output.table(&table, "no record is stuck")
}
