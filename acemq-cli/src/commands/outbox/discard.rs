//! `acemq outbox discard`: deleting unpublished records.

use acemq::outbox::OutboxStore as _;
use acemq_sql::{RecordState, SqlDatabase, SqlOutbox};
use clap::Args;

use super::records::{BATCH, checked};
use crate::{
    exit::Exit,
    failure::{Failure, Result},
    output::counted,
    store::{Change, Store, unconfirmed},
};

const DISCARDED: Change = Change { done: "discarded", noun: "unpublished record" };

/// Delete records without publishing them
///
/// Changes nothing if any record is unknown, published or claimed by a relay.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Discard {
    /// Ids of stuck, waiting or scheduled records
    #[arg(value_name = "ID", required_unless_present = "all_stuck")]
    ids: Vec<String>,
    /// Discard all stuck records
    #[arg(long, conflicts_with = "ids")]
    all_stuck: bool,
    /// Confirm the deletion; otherwise only count the records
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  acemq outbox discard order-17 --yes
  acemq outbox discard --all-stuck";

impl Discard {
    pub(super) async fn run(
        self,
        outbox: &SqlOutbox<impl SqlDatabase>,
        store: &Store<'_>,
    ) -> Result {
        let ids = if self.all_stuck {
            store
                .bounded_call(outbox.stuck(usize::MAX))
                .await?
                .into_iter()
                .map(|record| record.id)
                .collect()
        } else {
            let allowed = [RecordState::Exhausted, RecordState::Waiting, RecordState::Scheduled];
            checked(self.ids, &allowed, outbox, store).await?
        };
        let wanted = ids.len() as u64;
        if !self.yes && wanted > 0 {
            return Err(unconfirmed(&format!("delete {}", counted(wanted, DISCARDED.noun))));
        }
        let ids = Vec::from_iter(ids.iter().map(String::as_str));
        let mut missed = Vec::new();
        let discarding = store.in_batches(DISCARDED, wanted, async |report| {
            let mut discarded = 0;
            for ids in ids.chunks(BATCH) {
                let removed = match self.all_stuck {
                    // A record that was retried since the listing must be kept.
                    true => outbox.discard_stuck(ids).await?,
                    false => outbox.discard_each(ids).await?,
                };
                discarded += removed;
                report(discarded);
                if removed < ids.len() as u64 {
                    let kept = outbox.entries_without_bodies(ids).await?;
                    missed.extend(kept.into_iter().map(|entry| entry.id));
                }
            }
            Ok(discarded)
        });
        let left = wanted - discarding.await?;
        if left == 0 {
            return Ok(());
        }
        // A relay or another operator has deleted these, so their ids are unknown.
        let gone = left.saturating_sub(missed.len() as u64);
        missed.extend((gone > 0).then(|| format!("{} no longer there", counted(gone, "record"))));
        let text = format!("not discarded, changed by another process: {}", missed.join(", "));
        Err(Failure::new(Exit::Failed, text)
            .help("they may have been retried or published; pass their ids to delete them anyway"))
    }
}
