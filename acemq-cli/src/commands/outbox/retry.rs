//! `acemq outbox retry`: new attempts for stuck records.

use acemq::OutboxStore as _;
use acemq_sql::{RecordState, SqlDatabase, SqlOutbox};
use clap::Args;

use super::records::checked;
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
        let retried = if self.all {
            let stuck = store.bounded_call(outbox.counts()).await?.exhausted;
            store
                .in_batches(RETRIED, stuck, async |report| outbox.retry_all_with(report).await)
                .await?
        } else {
            let ids = checked(self.ids, &[RecordState::Exhausted], outbox, store).await?;
            let retrying = store.in_batches(RETRIED, ids.len() as u64, async |report| {
                let mut retried = 0;
                for id in &ids {
                    retried += u64::from(outbox.retry(id).await?);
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
