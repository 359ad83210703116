//! The tables to check, and the checks for stuck outbox records.

use std::time::Duration;

use acemq::outbox::OutboxStore as _;
use acemq_sql::{SqlDatabase, SqlOutbox};
use clap::Args;
use sqlx::Pool;
use tokio::time::timeout;

use super::{
    clock,
    finding::{Finding, Status},
    read_only, sagas, search_path, snapshot,
    table::Table,
    unpurged, vacuum,
};
use crate::{
    context::Context,
    database::{Database, DatabaseArguments, at_table, on_database},
    failure::Result,
    output::{counted, elapsed},
    rotation::Rotating,
};

/// A record that waits for longer than this is late.
const LATE: Duration = Duration::from_secs(60);
/// How long a connection may take to close: one that an alarm has blocked never does.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

// The tables to check.
#[derive(Args, Debug)]
#[command(next_help_heading = "Database")]
pub(crate) struct Stores {
    #[command(flatten)]
    pub(crate) database: DatabaseArguments,
    /// Outbox table to check; may be repeated [default: acemq_outbox, if it exists]
    #[arg(long, value_name = "[SCHEMA.]TABLE")]
    pub(crate) outbox_table: Vec<String>,
    /// Saga table to check; may be repeated [default: acemq_saga, if it exists]
    #[arg(long, value_name = "[SCHEMA.]TABLE")]
    pub(crate) saga_table: Vec<String>,
    /// Failed attempts after which a record is stuck [default: 10]
    #[arg(long, value_name = "COUNT", env = "ACEMQ_RELAY_MAX_ATTEMPTS", hide_env_values = true, value_parser = clap::value_parser!(u32).range(1..))]
    max_attempts: Option<u32>,
}

impl Stores {
    pub(super) async fn check(
        &self,
        inboxes: &[String],
        findings: &mut Vec<Finding>,
        limit: Duration,
        context: &Context,
    ) -> Result {
        let Some(address) = self.address(context)? else {
            let text = "not configured; skipped the outbox and sagas";
            let advice = "set ACEMQ_DATABASE_URL to check a database";
            findings.push(Status::Unknown.of("database", text).advise(advice));
            return Ok(());
        };
        let database = Database::at(&address).await?;
        self.check_open(&database, inboxes, findings, limit, context).await;
        on_database!(database, pool => timeout(CLOSE_TIMEOUT, pool.close()).await.ok());
        Ok(())
    }

    /// The database URL; `None` if there is none and no argument needs one.
    pub(crate) fn address(&self, context: &Context) -> Result<Option<Rotating>> {
        let is_asked_for = self.database.is_given()
            || context.config.database_file.is_some()
            || !(self.outbox_table.is_empty() && self.saga_table.is_empty());
        match self.database.address(context) {
            Err(_) if !is_asked_for => Ok(None),
            address => address.map(Some),
        }
    }

    /// The server cancels a scan of the unfinished sagas after `timeout`.
    pub(crate) async fn check_open(
        &self,
        database: &Database,
        inboxes: &[String],
        findings: &mut Vec<Finding>,
        timeout: Duration,
        context: &Context,
    ) {
        findings.extend(clock::of_database(database).await);
        let tables = self.outbox_tables().into_iter().chain(self.saga_tables());
        let names = Vec::from_iter(tables.map(|table| table.name));
        findings.extend(read_only::check(database, &names).await);
        // Before the tables, whose checks an old snapshot can make time out.
        findings.extend(snapshot::check(database).await);
        if let Database::Postgres(pool) = database {
            findings.extend(search_path::check(pool, &names).await);
            findings.extend(vacuum::check(pool, &names).await);
        }
        let max_attempts = self.max_attempts(context);
        for table in self.outbox_tables() {
            let checked = on_database!(database, pool => outbox(pool, &table, max_attempts).await);
            findings.extend(checked.unwrap_or_else(|error| vec![table.failed("outbox", error)]));
        }
        for table in self.saga_tables() {
            let checked = on_database!(database, pool => {
                sagas::check(pool, table.name, &table.place(), &table.flags, timeout).await
            });
            findings.extend(checked.unwrap_or_else(|error| vec![table.failed("sagas", error)]));
        }
        for table in self.tables(inboxes, "acemq_idempotency") {
            let old = on_database!(database, pool => unpurged::keys(pool, &table, timeout).await);
            findings.extend(old);
        }
    }

    pub(crate) fn max_attempts(&self, context: &Context) -> Option<u32> {
        self.max_attempts.or(context.config.relay.max_attempts)
    }

    pub(crate) fn outbox_tables(&self) -> Vec<Table<'_>> {
        self.tables(&self.outbox_table, "acemq_outbox")
    }

    pub(crate) fn saga_tables(&self) -> Vec<Table<'_>> {
        self.tables(&self.saga_table, "acemq_saga")
    }

    fn tables<'a>(&self, named: &'a [String], usual: &'a str) -> Vec<Table<'a>> {
        let flags: &[&str] = if self.database.is_given() { &["--database", "…"] } else { &[] };
        if named.is_empty() {
            return vec![Table { name: usual, is_named: false, flags: flags.to_vec() }];
        }
        let table =
            |name| Table { name, is_named: true, flags: [flags, &["--table", name]].concat() };
        named.iter().map(String::as_str).map(table).collect()
    }
}

async fn outbox(
    pool: &Pool<impl SqlDatabase>,
    table: &Table<'_>,
    max_attempts: Option<u32>,
) -> acemq::Result<Vec<Finding>> {
    let mut outbox = at_table!(SqlOutbox::new(pool.clone()), table.place());
    let mut flags = table.flags.clone();
    let shown = max_attempts.unwrap_or_default().to_string();
    if let Some(max_attempts) = max_attempts {
        outbox = outbox.max_attempts(max_attempts);
        flags.extend(["--max-attempts", &shown]);
    }
    let inspection = outbox.inspect(None).await?;
    let counts = outbox.counts().await?;
    let by_failure = outbox.clone().max_attempts(1).counts().await?;
    let failing = by_failure.exhausted.saturating_sub(counts.exhausted);
    let untried = by_failure.waiting + by_failure.claimed;
    let found = |status: Status, count, noun, rest: &str| {
        let text = format!("{} holds {}{rest}", table.name, counted(count, noun));
        status.of("outbox", text).about(table.name).count(count)
    };
    let mut findings = Vec::new();
    if counts.exhausted > 0 {
        let stuck = found(Status::Problem, counts.exhausted, "stuck record", "")
            .advise("check why publishing failed, fix the cause, then retry the records")
            .command("acemq outbox stuck", &flags);
        findings.push(stuck.command("acemq outbox retry --all", &flags));
    }
    if failing > 0 {
        let failing = found(Status::Warning, failing, "failing record", " with attempts left")
            .advise("fix the cause before the records exhaust their attempts");
        findings.push(failing.command("acemq outbox stuck --failing", &flags));
    }
    if let Some(oldest) = counts.oldest.filter(|age| untried > 0 && *age > LATE) {
        if !inspection.has_publish_times {
            // A relay that is behind looks the same as none.
            let rest = format!(", the oldest for {}", elapsed(oldest));
            let late = found(Status::Warning, untried, "waiting record", &rest);
            findings.push(late.advise("check that a relay (such as `acemq relay`) is running"));
        } else if outbox.since_last_published().await?.is_none_or(|age| age > LATE) {
            let silent = found(
                Status::Problem,
                untried,
                "waiting record",
                ", and none was published recently",
            );
            findings.push(silent.advise(match failing {
                0 => "start a relay (such as `acemq relay`), or check the relay's log",
                _ => "records may wait behind a failing record; otherwise check the relay's log",
            }));
        } else if findings.is_empty() {
            // Otherwise the oldest may be one that failed.
            let rest = format!(", the oldest for {}", elapsed(oldest));
            let behind = found(Status::Warning, untried, "waiting record", &rest)
                .advise("the relay is behind; increase its batch size if it does not catch up");
            findings.push(behind.command("acemq outbox status", &flags));
        }
    }
    match unpurged::records(&outbox, table.name).await {
        Ok(old) => findings.extend(old),
        // The findings so far matter more than this one.
        Err(error) => findings.push(table.failed("outbox", error)),
    }
    for warning in inspection.warnings {
        let text = format!("{}: {warning}", table.name);
        findings.push(Status::Warning.of("outbox", text).about(table.name));
    }
    if findings.is_empty() {
        let rest = match counts.scheduled {
            0 => ", none stuck or late".to_owned(),
            scheduled => format!(" and {scheduled} scheduled for later, none stuck or late"),
        };
        findings.push(found(Status::Ok, untried, "waiting record", &rest));
    }
    Ok(findings)
}
