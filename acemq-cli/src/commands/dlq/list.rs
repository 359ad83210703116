//! `acemq dlq list`: the messages of a queue, or the reasons of many.
//!
//! Without a queue, it counts the oldest 10,000 matches of each dead-letter queue by reason, and
//! skips exclusive queues. `--search`, `--key-id` and `--correlation-id` list the matches instead.
//! A queue that cannot be read is named, and the others are still searched. If no message records
//! its time of failure, the tables show the age since the first publish.

use std::{collections::BTreeSet, time::SystemTime};

use acemq::replay::QueuedMessage;
use clap::{Args, builder::NonEmptyStringValueParser};
use serde::Serialize;

use super::{
    filter::{Filter, age},
    queues::{QueueArguments, Queues},
    summary::{self, Summary, age_cell, since_failure},
};
use crate::{
    context::Context,
    exit::Exit,
    failure::{Failure, Result, ignore_broken_pipe},
    output::{Line, Output, Table, timestamp},
    search::Match,
};

/// The default of --limit for a summary.
const SUMMARISED: u64 = 10_000;

/// List dead letters, or summarize them by reason and age
///
/// Messages stay in the queue, and a classic queue keeps their order. They are hidden from other
/// readers during the listing, and may be marked as redelivered afterwards.
/// Exits with 1 if a queue cannot be read completely.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct List {
    /// Queue whose .dlq and .parked to list, or one of those two [default: a summary or search of
    /// all queues, which needs the management API]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: Vec<String>,
    /// Count by reason instead of listing each message
    #[arg(long, short)]
    summary: bool,
    /// Maximum matching messages per queue [default: all; 10000 for a summary]
    #[arg(long, short = 'n', value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    queues: QueueArguments,
}

const EXAMPLES: &str = "\
Examples:
  acemq dlq list
  acemq dlq list orders invoices --summary
  acemq dlq list --failed-since 2h
  acemq dlq list --search 4711
  acemq dlq list orders --reason 'timed out' --limit 20
  acemq dlq list orders.dlq --json | jq -r .id";

/// A message without its body and headers.
#[derive(Serialize)]
struct Row {
    queue: String,
    position: u64,
    id: Option<String>,
    r#type: String,
    attempt: u32,
    replays: u64,
    age_seconds: Option<u64>,
    failed_at: Option<String>,
    #[serde(skip)]
    failed_seconds: Option<u64>,
    reason: Option<String>,
    died_in: Option<String>,
    bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    matched: Option<Match>,
}

impl List {
    // Printing starts after the read, because a pager may block indefinitely.
    pub(super) async fn run(self, context: &Context) -> Result {
        if self.summary || self.queue.is_empty() && !self.filter.is_search() {
            let all = self.queues.with(context, async |queues| self.summaries(queues).await);
            summary::print(all.await?, &context.output)
        } else {
            let rows = self.queues.with(context, async |queues| self.rows(queues).await);
            let (rows, unread) = rows.await?;
            ignore_broken_pipe(self.print(&rows, &context.output))?;
            if unread.is_empty() {
                return Ok(());
            }
            unread.iter().for_each(|failure| context.output.warn(failure.text()));
            Err(Failure::new(Exit::Failed, "the search is incomplete: some queues were not read")
                .help("name a queue to see how to read it"))
        }
    }

    /// The named queues without duplicates, or else all.
    async fn chosen(&self, queues: &Queues<'_>) -> Result<BTreeSet<String>> {
        let mut chosen = BTreeSet::new();
        if self.queue.is_empty() {
            chosen.extend(queues.all().await?);
        }
        for name in &self.queue {
            chosen.extend(queues.named(name).await?.into_iter().map(|queue| queue.name));
        }
        queues.note_unknown_counts(chosen.iter()).await;
        Ok(chosen)
    }

    async fn summaries(&self, queues: &Queues<'_>) -> Result<Vec<Summary>> {
        let mut summaries = Vec::new();
        for name in self.chosen(queues).await? {
            let limit = self.limit.unwrap_or(SUMMARISED);
            summaries.push(Summary::of(name, queues, &self.filter, limit).await?);
        }
        Ok(summaries)
    }

    /// A search of all queues continues past those that it cannot read, and returns their failures.
    async fn rows(&self, queues: &Queues<'_>) -> Result<(Vec<Row>, Vec<Failure>)> {
        let mut rows = Vec::new();
        let mut unread = Vec::new();
        let now = SystemTime::now();
        for name in self.chosen(queues).await? {
            let keep = |message| {
                rows.push(Row::of(&message, self.filter.explain(&message), now));
                true
            };
            let read = async {
                queues.matches(&queues.inspect(&name).await?, &self.filter, self.limit, keep).await
            };
            let read = read.await;
            match read {
                Ok(coverage) => queues.report_unread(&name, &coverage),
                Err(failure) => match failure.exit() {
                    Exit::NotFound | Exit::Refused | Exit::Usage | Exit::Failed
                        if self.queue.is_empty() =>
                    {
                        unread.push(failure)
                    }
                    _ => return Err(failure),
                },
            }
        }
        Ok((rows, unread))
    }

    fn print(&self, rows: &[Row], output: &Output) -> Result {
        if output.is_json() {
            return rows.iter().try_for_each(|row| output.object(row));
        }
        if rows.is_empty() {
            output.note(if self.filter.is_empty() {
                "no dead letters to list"
            } else {
                "no matching messages"
            });
        }
        for (index, rows) in rows.chunk_by(|one, next| one.queue == next.queue).enumerate() {
            let is_dated = rows.iter().any(|row| row.failed_seconds.is_some());
            let time = if is_dated { "failed" } else { "age" };
            let last = if rows[0].matched.is_some() { "match" } else { "reason" };
            let mut table = Table::new(["id", "#", "type", time, last]).numbers(&[1]).keyed();
            for row in rows {
                let reason = row.reason.as_deref().unwrap_or("-");
                table.row([
                    row.id.as_deref().unwrap_or("-").to_owned(),
                    row.position.to_string(),
                    row.r#type.clone(),
                    age_cell(if is_dated { row.failed_seconds } else { row.age_seconds }),
                    match (&row.matched, &row.died_in) {
                        (Some(matched), _) => matched.to_string(),
                        (None, Some(queue)) => format!("{reason} (in {queue})"),
                        (None, None) => reason.to_owned(),
                    },
                ]);
            }
            if index > 0 {
                output.line("")?;
            }
            output.line(Line::new().strong(&rows[0].queue))?;
            output.table(&table, "")?;
        }
        Ok(())
    }
}

impl Row {
    fn of(message: &QueuedMessage, matched: Option<Match>, now: SystemTime) -> Self {
        let envelope = message.envelope();
        Self {
            queue: message.queue().to_owned(),
            position: message.position(),
            id: message.has_id().then(|| message.id().to_owned()),
            r#type: envelope.message_type().to_owned(),
            attempt: envelope.attempt(),
            replays: envelope.replayed().count,
            age_seconds: age(message, now).map(|age| age.as_secs()),
            failed_at: message.failed_at().map(timestamp),
            failed_seconds: since_failure(message, now),
            reason: message.reason().map(str::to_owned),
            died_in: message.dead_lettered_from().map(str::to_owned),
            bytes: message.body().len(),
            matched,
        }
    }
}
