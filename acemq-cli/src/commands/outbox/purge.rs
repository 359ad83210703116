//! `acemq outbox purge`: deleting old published records.

use std::time::Duration;

use acemq_sql::{SqlDatabase, SqlOutbox};
use clap::Args;

use crate::{
    failure::Result,
    output::counted,
    store::{Change, Store, unconfirmed},
};

const PURGED: Change = Change { done: "purged", noun: "published record" };

/// Delete old published records
///
/// Never deletes unpublished records. Deletes in batches of 1,000 with pauses, to avoid blocking
/// the application. Also deletes the stamps of the ordering keys that have been idle for that long.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Purge {
    /// Minimum time since publication, such as 12h or 7d
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    older_than: Duration,
    /// Confirm the deletion; otherwise only count the records
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  acemq outbox purge --older-than 7d
  acemq outbox purge --older-than 7d --yes";

impl Purge {
    pub(super) async fn run(
        self,
        outbox: &SqlOutbox<impl SqlDatabase>,
        store: &Store<'_>,
    ) -> Result {
        let old = store.bounded_call(outbox.published_count(self.older_than)).await?;
        if !self.yes && old > 0 {
            return Err(unconfirmed(&format!("delete {}", counted(old, PURGED.noun))));
        }
        let purging = store.in_batches(PURGED, old, async |report| match old {
            // The user has not confirmed records that became old after the count.
            0 => Ok(0),
            _ => outbox.purge_published_with(self.older_than, report).await,
        });
        purging.await.map(drop)
    }
}
