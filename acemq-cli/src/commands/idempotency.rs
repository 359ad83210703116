//! `acemq idempotency`: the keys of handled messages.

use acemq_sql::{IdempotencyCounts, SqlDatabase, SqlIdempotency};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::{
    context::Context,
    database::{at_table, on_database},
    failure::Result,
    output::{Table, counted},
    store::{Change, Migration, Store, StoreArguments},
};

const PURGED: Change = Change { done: "purged", noun: "key" };

/// Inspect and purge the idempotency (deduplication) table
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, mut_args(|argument| argument.global(true)))]
pub(crate) struct Idempotency {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    store: StoreArguments,
}

impl Idempotency {
    pub(crate) async fn run(self, context: &Context) -> Result {
        let migration = match &self.action {
            Action::Schema(migration) => Some(migration),
            _ => None,
        };
        let store = self.store.open("idempotency", migration, context).await?;
        let ended = on_database!(&store.database, pool => {
            let keys = at_table!(SqlIdempotency::new(pool.clone()), store.table);
            self.action.run(&keys, &store).await
        });
        store.close().await;
        ended
    }
}

const EXAMPLES: &str = "\
Examples:
  acemq idempotency status
  acemq idempotency purge";

#[derive(Debug, Subcommand)]
enum Action {
    /// Count keys by state
    #[command(after_help = "Example:\n  acemq idempotency status --json")]
    Status,
    /// Delete expired and abandoned keys
    ///
    /// A key expires after its inbox's retention, 7 days by default. Once it is deleted, a duplicate
    /// is handled again. Deletes in batches of 1,000 with pauses in between, and needs no --yes.
    #[command(after_help = "Example:\n  acemq idempotency purge")]
    Purge,
    /// Print the SQL that creates the idempotency table
    #[command(after_help = Migration::examples("idempotency"))]
    Schema(Migration),
}

impl Action {
    async fn run(self, keys: &SqlIdempotency<impl SqlDatabase>, store: &Store<'_>) -> Result {
        match self {
            Self::Status => print(store.bounded_call(keys.counts()).await?, store),
            Self::Purge => {
                let counts = store.bounded_call(keys.counts()).await?;
                let old = counts.expired + counts.abandoned;
                let purging = store
                    .in_batches(PURGED, old, async |report| keys.purge_expired_with(report).await);
                purging.await.map(drop)
            }
            Self::Schema(migration) => {
                migration.run(keys.schema_statements(), keys.create_table_if_absent(), store).await
            }
        }
    }
}

fn print(counts: IdempotencyCounts, store: &Store<'_>) -> Result {
    let IdempotencyCounts { confirmed, claimed, abandoned, expired, language, .. } = counts;
    let output = store.output();
    if output.is_json() {
        return output.object(&json!({
            "confirmed": confirmed, "claimed": claimed, "abandoned": abandoned, "expired": expired,
        }));
    }
    let mut table = Table::new(["state", "keys", "meaning"]).numbers(&[1]).keyed();
    for (state, keys, meaning) in [
        ("confirmed", confirmed, "handled; a duplicate is skipped"),
        ("claimed", claimed, "being handled; a duplicate waits"),
        ("abandoned", abandoned, "its consumer died or was too slow; a duplicate is handled"),
        (
            "expired",
            expired,
            "past the retention; by default, a duplicate is skipped until a purge",
        ),
    ] {
        table.row([state.to_owned(), keys.to_string(), meaning.to_owned()]);
    }
    output.table(&table, "there are no keys")?;
    if let Some(language) = language {
        store.advise(format!("this is the table of AceMQ for {language}, which acemq only reads"));
    } else if abandoned + expired > 0 {
        let purge = store.command("purge");
        let keys = counted(abandoned + expired, "key");
        store.advise(format!("{purge} deletes {keys} past their lease or retention"));
    }
    Ok(())
}
