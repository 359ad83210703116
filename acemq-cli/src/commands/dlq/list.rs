//! `acemq dlq list`: the messages of a queue, or the reasons of many.

use std::time::SystemTime;

use acemq::{QueueInfo, QueuedMessage};
use clap::{Args, builder::NonEmptyStringValueParser};
use serde::Serialize;

use super::{
    filter::{Filter, age},
    queues::{QueueArguments, Queues},
    summary::{self, Summary, age_cell},
};
use crate::{
    context::Context,
    failure::Result,
    output::{Line, Output, Table},
};

/// The default of --limit for a summary.
const SUMMARISED: u64 = 10_000;

/// List dead letters, or summarize them by reason and age
///
/// Messages stay in the queue, in order. They are hidden from other readers during the listing, and
/// may be marked as redelivered afterwards. Exits with 1 if a queue cannot be read completely.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct List {
    /// Queue whose .dlq and .parked to list, or one of those two [default: a summary of all queues,
    /// which needs the management API]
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
    reason: Option<String>,
    died_in: Option<String>,
    bytes: usize,
}

impl List {
    // Printing starts after the read, because a pager may block indefinitely.
    pub(super) async fn run(self, context: &Context) -> Result {
        if self.summary || self.queue.is_empty() {
            let all = self.queues.with(context, async |queues| self.summaries(queues).await);
            summary::print(all.await?, &context.output)
        } else {
            let rows = self.queues.with(context, async |queues| self.rows(queues).await);
            self.print(&rows.await?, &context.output)
        }
    }

    /// The named queues, without duplicates.
    async fn chosen(&self, queues: &Queues<'_>) -> Result<Vec<QueueInfo>> {
        let mut chosen = Vec::new();
        for name in &self.queue {
            chosen.extend(queues.named(name).await?);
        }
        chosen.sort_by(|one, other| one.name.cmp(&other.name));
        chosen.dedup_by(|one, other| one.name == other.name);
        Ok(chosen)
    }

    async fn summaries(&self, queues: &Queues<'_>) -> Result<Vec<Summary>> {
        let names = match self.queue.is_empty() {
            true => queues.all().await?,
            false => self.chosen(queues).await?.into_iter().map(|queue| queue.name).collect(),
        };
        queues.note_unknown_counts(names.iter()).await;
        let mut summaries = Vec::new();
        for name in names {
            let limit = self.limit.unwrap_or(SUMMARISED);
            summaries.push(Summary::of(name, queues, &self.filter, limit).await?);
        }
        Ok(summaries)
    }

    async fn rows(&self, queues: &Queues<'_>) -> Result<Vec<Row>> {
        let (mut rows, now) = (Vec::new(), SystemTime::now());
        let chosen = self.chosen(queues).await?;
        queues.note_unknown_counts(chosen.iter().map(|queue| &queue.name)).await;
        for queue in chosen {
            let keep = |message| {
                rows.push(Row::of(&message, now));
                true
            };
            let coverage = queues.matches(&queue, &self.filter, self.limit, keep).await?;
            queues.report_unread(&queue.name, &coverage);
        }
        Ok(rows)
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
            let mut table = Table::new(["id", "#", "type", "age", "reason"]).numbers(&[1]).keyed();
            for row in rows {
                let reason = row.reason.as_deref().unwrap_or("-");
                table.row([
                    row.id.as_deref().unwrap_or("-").to_owned(),
                    row.position.to_string(),
                    row.r#type.clone(),
                    age_cell(row.age_seconds),
                    match &row.died_in {
                        Some(queue) => format!("{reason} (in {queue})"),
                        None => reason.to_owned(),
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
    fn of(message: &QueuedMessage, now: SystemTime) -> Self {
        let envelope = message.envelope();
        Self {
            queue: message.queue().to_owned(),
            position: message.position(),
            id: message.has_id().then(|| message.id().to_owned()),
            r#type: envelope.message_type().to_owned(),
            attempt: envelope.attempt(),
            replays: envelope.replayed().count,
            age_seconds: age(message, now).map(|age| age.as_secs()),
            reason: message.reason().map(str::to_owned),
            died_in: message.dead_lettered_from().map(str::to_owned),
            bytes: message.body().len(),
        }
    }
}
