//! `acemq idempotency`: the keys of handled messages, and the shared rate limits.

use std::time::Duration;

use acemq_sql::{IdempotencyCounts, SqlDatabase, SqlIdempotency};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::{
    context::Context,
    database::{at_table, on_database},
    exit::Exit,
    failure::{Failure, Result},
    output::{Table, counted, elapsed},
    store::{Change, Migration, Store, StoreArguments},
};

const PURGED: Change = Change { done: "purged", noun: "key" };

/// Inspect and purge the idempotency (deduplication) table, and resume its rate limits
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
    /// List the shared rate limits that allow no start now, such as paused ones
    #[command(after_help = "Example:\n  acemq idempotency limits")]
    Limits,
    /// End the pause of a shared rate limit
    ///
    /// Waiting consumers notice it within 10 seconds. Messages that have snoozed keep their due time.
    #[command(after_help = "Example:\n  acemq idempotency resume bank")]
    Resume {
        /// Name of the limit, as `limits` shows it
        name: String,
    },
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
            Self::Limits => print_limits(&store.bounded_call(keys.waiting_limits()).await?, store),
            Self::Resume { name } => resume(&name, keys, store).await,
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

fn print_limits(limits: &[(String, Duration)], store: &Store<'_>) -> Result {
    let output = store.output();
    if output.is_json() {
        return limits.iter().try_for_each(|(name, wait)| {
            output.object(&json!({ "name": name, "wait_seconds": wait.as_secs() }))
        });
    }
    let mut table = Table::new(["limit", "next start"]).keyed();
    for (name, wait) in limits {
        table.row([name.clone(), format!("in {}", elapsed(*wait))]);
    }
    output.table(&table, "no rate limit is paused")?;
    if !limits.is_empty() {
        store.advise(format!("{} ends a pause", store.command("resume NAME")));
    }
    Ok(())
}

async fn resume(name: &str, keys: &SqlIdempotency<impl SqlDatabase>, store: &Store<'_>) -> Result {
    // Otherwise a typing error would look like a success.
    if !store.bounded_call(keys.waiting_limits()).await?.iter().any(|(found, _)| found == name) {
        return Err(Failure::new(Exit::NotFound, format!("no rate limit {name:?} is paused"))
            .help(format!("{} lists the paused ones", store.command("limits"))));
    }
    store.bounded_call(keys.resume_limit(name)).await?;
    if store.output().is_json() {
        return store.output().object(&json!({ "resumed": name }));
    }
    store.output().line(format!("resumed rate limit {name:?}"))?;
    store.advise("`acemq retries now QUEUE` runs the messages that have snoozed because of it");
    Ok(())
}
