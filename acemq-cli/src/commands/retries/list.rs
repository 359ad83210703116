//! `acemq retries list`: each waiting message with its error and due time.

use std::time::SystemTime;

use acemq::replay::QueuedMessage;
use clap::Args;
use serde::Serialize;

use super::scope::{DelayQueue, DelayQueues, Scope, is_local, require_complete};
use crate::{
    commands::dlq::{filter::age, tally::Tally},
    context::Context,
    failure::{Failure, Result, ignore_broken_pipe},
    output::{Output, Table, counted, elapsed, timestamp},
    search::Match,
};

/// List the messages that wait for a retry, with their last error and due time
///
/// The earliest due time comes first. Messages keep their place, and one that falls due while its
/// delay queue is being read returns right afterwards. Exits with 1 if a delay queue cannot be read.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct List {
    /// Maximum number of messages [default: all]
    #[arg(long, short = 'n', value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    #[command(flatten)]
    scope: Scope,
}

const EXAMPLES: &str = "\
Examples:
  acemq retries list webhooks
  acemq retries list webhooks --search customer-17
  acemq retries list webhooks --delay 5m --delay 2h --no-management
  acemq retries list webhooks --json | jq -r .reason | sort | uniq -c";

/// A message without its body and headers.
#[derive(Serialize)]
struct Row {
    queue: String,
    delay_queue: String,
    id: Option<String>,
    r#type: String,
    /// The attempt that it waits for.
    attempt: u32,
    age_seconds: Option<u64>,
    failed_at: Option<String>,
    due_at: Option<String>,
    #[serde(skip)]
    due: Option<SystemTime>,
    reason: Option<String>,
    bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    matched: Option<Match>,
}

impl List {
    // Printing starts after the read, because a pager may block indefinitely.
    pub(super) async fn run(self, context: &Context) -> Result {
        let output = &context.output;
        let mut rows = Vec::new();
        let mut failures = Vec::new();
        let read_all = async |queues: &DelayQueues<'_>| {
            failures = queues.unreturned(output).await;
            for queue in &queues.all {
                match self.read(queue, queues, &mut rows, context).await {
                    Ok(()) => {}
                    Err(failure) if is_local(&failure) => failures.push(failure),
                    Err(failure) => return Err(failure),
                }
            }
            Ok(())
        };
        self.scope.with(context, read_all).await?;
        rows.sort_by_key(|row| (row.due.is_none(), row.due));
        let limit = self.limit.and_then(|limit| usize::try_from(limit).ok());
        let (shown, rest) = rows.split_at(limit.unwrap_or(usize::MAX).min(rows.len()));
        if !shown.is_empty() || failures.is_empty() {
            ignore_broken_pipe(self.print(shown, output))?;
        }
        if !rest.is_empty() {
            let messages = counted(rest.len() as u64, "more message");
            output.warn(format!("{messages} not shown; increase --limit"));
        }
        require_complete(failures, output)
    }

    async fn read(
        &self,
        queue: &DelayQueue,
        queues: &DelayQueues<'_>,
        rows: &mut Vec<Row>,
        context: &Context,
    ) -> Result {
        let ready = queues.ready(queue).await?;
        if ready == 0 {
            return Ok(());
        }
        let filter = &self.scope.filter;
        let now = SystemTime::now();
        let mut tally = Tally::default();
        let progress = context.output.progress(Some(ready), "reading");
        let scan = queues.guard.peek(&queue.name).await?.require_complete().scan(|message| {
            progress.add(1);
            if filter.matches(&message, now) {
                rows.push(Row::of(&message, queue, filter.explain(&message), now));
            } else {
                tally.add_skipped(&message, filter, now);
            }
            true
        });
        tokio::select! {
            total = scan => total?,
            () = context.interrupt.requested() => return Err(Failure::interrupted()),
        };
        tally.report_skipped(filter, &queue.name, &context.output);
        Ok(())
    }

    fn print(&self, rows: &[Row], output: &Output) -> Result {
        if output.is_json() {
            return rows.iter().try_for_each(|row| output.object(row));
        }
        let mut table =
            Table::new(["id", "type", "attempt", "due", "reason"]).numbers(&[2]).keyed();
        for row in rows {
            table.row([
                row.id.as_deref().unwrap_or("-").to_owned(),
                row.r#type.clone(),
                row.attempt.to_string(),
                row.due_cell(),
                row.reason.clone().unwrap_or_else(|| format!("- (in {})", row.delay_queue)),
            ]);
        }
        let is_filtered = !self.scope.filter.is_empty();
        output
            .table(&table, if is_filtered { "no matching messages" } else { "no retries to list" })
    }
}

impl Row {
    fn of(
        message: &QueuedMessage,
        queue: &DelayQueue,
        matched: Option<Match>,
        now: SystemTime,
    ) -> Self {
        let envelope = message.envelope();
        let due = message.retry_at();
        Self {
            queue: queue.home.clone(),
            delay_queue: queue.name.clone(),
            id: message.has_id().then(|| message.id().to_owned()),
            r#type: envelope.message_type().to_owned(),
            attempt: envelope.attempt(),
            age_seconds: age(message, now).map(|age| age.as_secs()),
            failed_at: message.failed_at().map(timestamp),
            due_at: due.map(timestamp),
            due,
            reason: message.reason().map(str::to_owned),
            bytes: message.body().len(),
            matched,
        }
    }

    fn due_cell(&self) -> String {
        match self.due.map(|due| due.elapsed()) {
            None => "unknown".to_owned(),
            Some(Ok(late)) => format!("{} ago", elapsed(late)),
            Some(Err(ahead)) => format!("in {}", elapsed(ahead.duration())),
        }
    }
}
