//! `acemq outbox retry`: new attempts for stuck records.

use std::time::SystemTime;

use acemq::outbox::OutboxStore as _;
use acemq_sql::{RecordState, SqlDatabase, SqlOutbox};
use clap::Args;

use super::records::{BATCH, checked, warn_if_forgotten};
use crate::{
    failure::Result,
    store::{Change, Store},
};

const RETRIED: Change = Change { done: "retried", noun: "record" };

/// Reset the attempts of stuck records
///
/// The records become due immediately, and a running relay publishes them. Changes nothing if any
/// given record is not stuck.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Retry {
    /// Ids of stuck records
    #[arg(value_name = "ID", required_unless_present = "all")]
    ids: Vec<String>,
    /// Retry all stuck records
    #[arg(long, conflicts_with = "ids")]
    all: bool,
}

const EXAMPLES: &str = "\
Examples:
  acemq outbox retry order-17 order-18
  acemq outbox retry --all";

impl Retry {
    pub(super) async fn run(
        self,
        outbox: &SqlOutbox<impl SqlDatabase>,
        store: &Store<'_>,
    ) -> Result {
        // A stuck record may have reached some queues, for example if only one was full.
        let retried = if self.all {
            let stuck = store.bounded_call(outbox.counts()).await?.exhausted;
            let oldest = store.bounded_call(outbox.stuck(1)).await?.pop();
            warn_if_forgotten(oldest.and_then(|record| record.created_at), store);
            store
                .in_batches(RETRIED, stuck, async |report| outbox.retry_all_with(report).await)
                .await?
        } else {
            let ids = checked(self.ids, &[RecordState::Exhausted], outbox, store).await?;
            let ids = Vec::from_iter(ids.iter().map(String::as_str));
            warn_if_forgotten(oldest(&ids, outbox, store).await?, store);
            let retrying = store.in_batches(RETRIED, ids.len() as u64, async |report| {
                let mut retried = 0;
                for ids in ids.chunks(BATCH) {
                    retried += outbox.retry_each(ids).await?;
                    report(retried);
                }
                Ok(retried)
            });
            retrying.await?
        };
        if retried > 0 {
            let status = store.command("status");
            store.advise(format!("a running relay will publish them; check with {status}"));
        }
        Ok(())
    }
}

/// When the oldest of these records was added.
async fn oldest(
    ids: &[&str],
    outbox: &SqlOutbox<impl SqlDatabase>,
    store: &Store<'_>,
) -> Result<Option<SystemTime>> {
    let mut times = Vec::new();
    for ids in ids.chunks(BATCH) {
        let entries = store.bounded_call(outbox.entries_without_bodies(ids)).await?;
        times.extend(
            entries.into_iter().flat_map(|entry| entry.record).map(|record| record.created_at()),
        );
    }
    Ok(times.into_iter().min())
}
