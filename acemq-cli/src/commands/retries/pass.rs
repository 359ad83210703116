//! `acemq retries now` and `acemq retries discard`: a pass over each delay queue that takes out the
//! selected messages.

use std::{collections::HashMap, fs::File, path::Path, sync::Arc, time::SystemTime};

use acemq::replay::{QueuedMessage, ReplayBuilder};
use clap::Args;
use parking_lot::Mutex;
use serde_json::json;

use super::scope::{DelayQueue, DelayQueues, Scope, is_local, require_complete};
use crate::{
    commands::dlq::{
        archive,
        deletion::Deletion,
        filter::{Filter, Named},
        follow::{ended_early, follow},
        tally::Tally,
    },
    context::Context,
    exit::Exit,
    failure::{Failure, Result, ignore_broken_pipe},
    output::{Output, counted},
};

/// End the wait of messages, so that their next attempt runs now
///
/// A message keeps its attempt count, and does not count as replayed. It is removed from its delay
/// queue only after the broker confirms its copy. The other messages keep their due times.
#[derive(Args, Debug)]
#[command(after_help = NOW_EXAMPLES)]
pub(super) struct Now {
    #[command(flatten)]
    pass: Pass,
}

const NOW_EXAMPLES: &str = "\
Examples:
  acemq retries now webhooks --id d-17
  acemq retries now webhooks --reason 'timed out' --dry-run";

/// Delete messages that wait for a retry, optionally saving them to a file
///
/// Without --yes, prints what would be deleted and exits with 2. Without --save, the deletion is
/// permanent. The messages do not become dead letters, so no on_dead_letter handler runs.
#[derive(Args, Debug)]
#[command(after_help = DISCARD_EXAMPLES)]
pub(super) struct Discard {
    #[command(flatten)]
    deletion: Deletion,
    #[command(flatten)]
    pass: Pass,
}

const DISCARD_EXAMPLES: &str = "\
Examples:
  acemq retries discard webhooks --id d-17 --yes
  acemq retries discard webhooks --save dropped.jsonl --yes";

// The arguments that `now` and `discard` share.
#[derive(Args, Debug)]
struct Pass {
    /// Maximum number of messages, from the longest delay queue first [default: all]
    #[arg(long, short = 'n', value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Only count the matching messages, by reason
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Clone, Copy)]
struct Plan<'a> {
    discards: bool,
    dry_run: bool,
    save: Option<&'a Path>,
}

/// What the passes have done so far.
struct Record {
    moved: u64,
    left: u64,
    tally: Tally,
    missing: Named,
    /// The delay queue that each retried id came from. It may fail again and enter another one while
    /// the command runs, and must not lose a second attempt.
    retried: HashMap<String, String>,
}

impl Now {
    pub(super) async fn run(self, context: &Context) -> Result {
        let plan = Plan { discards: false, dry_run: self.pass.dry_run, save: None };
        self.pass.run(plan, context).await.map(drop)
    }
}

impl Discard {
    pub(super) async fn run(self, context: &Context) -> Result {
        let Self { deletion, pass } = self;
        let discard = async |dry_run: bool, save: Option<&Path>| {
            let plan = Plan { discards: true, dry_run, save: save.filter(|_| !dry_run) };
            pass.run(plan, context).await
        };
        deletion.run(pass.dry_run, discard).await
    }
}

impl Pass {
    /// Runs the passes, prints their outcome, and returns how many messages they selected.
    async fn run(&self, plan: Plan<'_>, context: &Context) -> Result<u64> {
        let Scope { queue, filter, .. } = &self.scope;
        let output = &context.output;
        let record = Arc::new(Mutex::new(Record::new(filter)));
        let work = async |queues: &DelayQueues<'_>| {
            let failures = self.take_all(plan, queues, &record, context).await?;
            let record = record.lock();
            ignore_broken_pipe(plan.print(queue, &record, failures.is_empty(), output))?;
            record.tally.report_skipped(filter, queue, output);
            require_complete(failures, output)?;
            if !record.missing.is_empty() && Some(record.moved) != self.limit {
                let text = format!("no such message waits for \"{queue}\": {}", record.missing);
                return Err(Failure::new(Exit::NotFound, text)
                    .help("it may have fallen due; `acemq trace ID` shows where it is"));
            }
            Ok(record.moved)
        };
        self.scope.with(context, work).await
    }

    /// Returns the failures of the delay queues that were not read to their end.
    async fn take_all(
        &self,
        plan: Plan<'_>,
        queues: &DelayQueues<'_>,
        record: &Arc<Mutex<Record>>,
        context: &Context,
    ) -> Result<Vec<Failure>> {
        let file = plan.save.map(archive::create_for_flag).transpose()?;
        let mut failures = queues.unreturned(&context.output).await;
        for queue in &queues.all {
            let taken = self.take(plan, queue, queues, file.as_ref(), record, context);
            failures.extend(taken.await.err());
            if !failures.last().is_none_or(is_local) {
                break;
            }
        }
        if let Some(path) = plan.save {
            archive::remove_if_empty(path);
        }
        Ok(failures)
    }

    async fn take(
        &self,
        plan: Plan<'_>,
        queue: &DelayQueue,
        queues: &DelayQueues<'_>,
        file: Option<&File>,
        record: &Arc<Mutex<Record>>,
        context: &Context,
    ) -> Result {
        let ready = queues.ready(queue).await?;
        let wanted = self.limit.unwrap_or(u64::MAX) - record.lock().moved;
        if ready == 0 || wanted == 0 {
            record.lock().left += ready;
            return Ok(());
        }
        let replay = queues.mq.replay(&queue.home).require_complete();
        let replay = queues.guard.replay(&queue.name, replay).await?;
        let mut replay = match plan.discards {
            true => replay.discard(),
            false => replay.into_queue(&queue.home).keep_attempts(),
        };
        if let Some(file) = file {
            replay = replay.save_to(file.try_clone()?);
        }
        let replay = self.select(replay.limit(wanted), plan, ready, record);
        let outcome = follow(replay, ready, "retries", context).await?;
        let mut record = record.lock();
        record.moved += outcome.moved;
        record.left += ready.saturating_sub(outcome.moved);
        ended_early(&outcome).map_or(Ok(()), Err)
    }

    /// Applies the filter, and records the selected messages.
    fn select(
        &self,
        replay: ReplayBuilder,
        plan: Plan<'_>,
        ready: u64,
        record: &Arc<Mutex<Record>>,
    ) -> ReplayBuilder {
        let Plan { discards, dry_run, .. } = plan;
        let filter = self.scope.filter.clone();
        let shared = Arc::clone(record);
        let replay = replay.on_moved(move |message| {
            if dry_run {
                shared.lock().tally.add_sample(message);
            } else if !discards {
                shared.lock().retried.insert(message.id().to_owned(), message.queue().to_owned());
            }
        });
        let replay = if dry_run { replay.dry_run() } else { replay };
        // The library takes so long a queue only whole, and its dry run then only counts.
        if filter.is_empty() && ready > u16::MAX.into() {
            return replay;
        }
        let shared = Arc::clone(record);
        let now = SystemTime::now();
        replay.filter(move |message| shared.lock().selects(message, &filter, now))
    }
}

impl Record {
    fn new(filter: &Filter) -> Self {
        Self {
            moved: 0,
            left: 0,
            tally: Tally::default(),
            missing: filter.named(),
            retried: HashMap::new(),
        }
    }

    fn selects(&mut self, message: &QueuedMessage, filter: &Filter, now: SystemTime) -> bool {
        if !filter.matches(message, now) {
            self.tally.add_skipped(message, filter, now);
            return false;
        }
        self.missing.remove(message);
        self.retried.get(message.id()).is_none_or(|queue| queue == message.queue())
    }
}

impl Plan<'_> {
    fn print(self, queue: &str, record: &Record, is_complete: bool, output: &Output) -> Result {
        let Self { discards, dry_run, save } = self;
        let Record { moved, left, ref tally, .. } = *record;
        let (verb, done) = if discards { ("discard", "discarded") } else { ("retry", "retried") };
        let saved = save.filter(|_| moved > 0).map(Path::display);
        if output.is_json() {
            let mut object = json!({
                "queue": queue,
                done: moved,
                "left": is_complete.then_some(left),
                "dry_run": dry_run,
            });
            if dry_run {
                object["reasons"] = json!(tally.reasons.rows());
            }
            if let Some(file) = saved {
                object["saved"] = file.to_string().into();
            }
            return output.object(&object);
        }
        let done = if dry_run { format!("would {verb}") } else { done.to_owned() };
        let messages = counted(moved, "waiting message");
        let into = saved.map(|file| format!(" into {file}")).unwrap_or_default();
        let leaving = if is_complete { format!(", leaving {left}") } else { String::new() };
        output.line(format!("{done} {messages} of {queue}{into}{leaving}"))?;
        tally.print_samples(output);
        Ok(())
    }
}
