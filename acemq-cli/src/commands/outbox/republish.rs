//! `acemq outbox republish`: publishing records again after a loss of data.

use std::time::SystemTime;

use acemq_sql::{SqlDatabase, SqlOutbox};
use clap::Args;

use super::records::warn_if_forgotten;
use crate::{
    duration::parse_time,
    failure::{Failure, Result},
    output::{counted, timestamp},
    store::{Change, Store, age, unconfirmed},
};

const REQUEUED: Change = Change { done: "requeued", noun: "record" };

/// Publish records again, after a broker or a receiver has lost data
///
/// Marks published records as unpublished, oldest first, in batches of 1,000. A relay then sends
/// them with their original ids to every bound queue. It is safe to interrupt and to run again.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Republish {
    /// Records published since this time: 2h (ago) or 2026-03-06T21:30:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: SystemTime,
    /// Only records that were added, or became due, before this time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<SystemTime>,
    /// Only records for this exchange; '' is the default exchange
    #[arg(long, value_name = "NAME")]
    exchange: Option<String>,
    /// Only records with exactly this routing key
    #[arg(long, value_name = "KEY")]
    routing_key: Option<String>,
    /// Confirm the change; otherwise only count the records
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  acemq outbox republish --since 2h
  acemq outbox republish --since 2026-03-06T21:30:00Z --exchange orders --yes";

impl Republish {
    pub(super) async fn run(
        self,
        outbox: &SqlOutbox<impl SqlDatabase>,
        store: &Store<'_>,
    ) -> Result {
        let selected = self.select(outbox)?;
        let preview = store.bounded_call(selected.preview()).await?;
        if preview.kept_since.is_none_or(|kept_since| kept_since > self.since) {
            let before = preview.kept_since.map(|time| format!(" before {}", timestamp(time)));
            store.output().warn(format!(
                "the table has no record that was published{}; purged records cannot be recovered",
                before.unwrap_or_default()
            ));
        }
        warn_if_forgotten(preview.oldest, store);
        if !self.yes && preview.records > 0 {
            let records = counted(preview.records, REQUEUED.noun);
            let oldest = preview.oldest.map(age).unwrap_or_default();
            return Err(unconfirmed(&format!("publish {records} again (up to {oldest} old)")));
        }
        let requeuing =
            store.in_batches(REQUEUED, preview.records, async |report| match self.yes {
                true => selected.run(report).await,
                // The user has not confirmed records that were published after the count.
                false => Ok(0),
            });
        if requeuing.await? > 0 {
            let status = store.command("status");
            store.advise(format!("a running relay will publish them; check with {status}"));
        }
        Ok(())
    }

    fn select<DB: SqlDatabase>(&self, outbox: &SqlOutbox<DB>) -> Result<acemq_sql::Republish<DB>> {
        let mut selected = outbox.republish(self.since);
        if let Some(until) = self.until {
            if until <= self.since {
                return Err(Failure::usage("--until must be later than --since")
                    .help("a duration counts back from now, as in --since 2h --until 1h"));
            }
            selected = selected.until(until);
        }
        if let Some(exchange) = &self.exchange {
            selected = selected.exchange(exchange);
        }
        if let Some(key) = &self.routing_key {
            selected = selected.routing_key(key);
        }
        Ok(selected)
    }
}
