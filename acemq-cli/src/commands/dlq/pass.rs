//! `acemq dlq replay` and `acemq dlq discard`: one pass that takes dead letters out of their queue.

use std::time::{Duration, SystemTime};

use acemq::{
    PeekHazard, QueueInfo, ReplayBuilder, ReplayOutcome, ReplayReason, consume::RateLimit,
};
use clap::{Args, builder::NonEmptyStringValueParser};
use serde_json::json;
use tokio::sync::watch;

use super::{
    edit::{Edit, EditArguments},
    filter::{Filter, Named},
    queues::{QueueArguments, Queues, home_of},
};
use crate::{
    context::Context,
    exit::Exit,
    failure::{Failure, Result, ignore_broken_pipe},
    guard::refusal,
    output::Output,
    store::counted,
};

/// How often the progress bar is told how far the pass is.
const TICK: Duration = Duration::from_millis(100);

/// Replay dead letters to the queue in which they failed
///
/// Order is kept and attempt counts are reset. A dead letter is removed only after the broker
/// confirms its copy. Ctrl-C stops cleanly. Killing the process loses nothing, but may leave
/// messages in both queues.
#[derive(Args, Debug)]
#[command(after_help = REPLAY_EXAMPLES)]
pub(super) struct Replay {
    /// Replay to this queue instead
    #[arg(long, value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
    to: Option<String>,
    /// Keep the attempt count and failure reason
    #[arg(long)]
    keep_attempts: bool,
    /// Maximum messages per second (50 or 50/s) or per minute (10/m)
    #[arg(long, value_name = "RATE", value_parser = rate)]
    rate: Option<RateLimit>,
    #[command(flatten)]
    edit: EditArguments,
    #[command(flatten)]
    pass: Pass,
}

const REPLAY_EXAMPLES: &str = "\
Examples:
  acemq dlq replay orders --limit 1
  acemq dlq replay orders --reason 'timed out' --newer-than 2h --dry-run
  acemq dlq replay orders.parked --rate 50
  acemq dlq replay orders --id o-17 --body-file fixed.json
  acemq dlq replay graveyard --exact --died-in orders --to orders";

/// Delete dead letters permanently
///
/// Without --yes, prints how many would be deleted and exits with 2.
#[derive(Args, Debug)]
#[command(after_help = DISCARD_EXAMPLES)]
pub(super) struct Discard {
    /// Confirm the deletion
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pass: Pass,
}

const DISCARD_EXAMPLES: &str = "\
Examples:
  acemq dlq discard orders --id o-17 --yes
  acemq dlq discard orders.parked --older-than 30days --dry-run";

// What the two commands share.
#[derive(Args, Debug)]
struct Pass {
    /// Queue whose .dlq to read, or the .dlq or .parked itself
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// Maximum number of messages [default: all present at the start]
    #[arg(long, short = 'n', value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Stop after this time and exit with 6
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    timeout: Option<Duration>,
    /// Only count the matching messages
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    queues: QueueArguments,
}

/// What a pass does.
struct Plan<'a> {
    from: &'a str,
    /// `None` discards.
    to: Option<&'a str>,
    keep_attempts: bool,
    dry_run: bool,
    rate: Option<RateLimit>,
    edit: Option<Edit>,
}

fn rate(text: &str) -> std::result::Result<RateLimit, &'static str> {
    let (count, unit) = text.split_once('/').unwrap_or((text, "s"));
    match (count.parse(), unit) {
        (Ok(count @ 1..), "s") => Ok(RateLimit::per_second(count)),
        (Ok(count @ 1..), "m" | "min") => Ok(RateLimit::new(count, Duration::from_secs(60))),
        _ => Err("expected a whole number above 0, such as 50, 50/s or 10/m"),
    }
}

impl Replay {
    pub(super) async fn run(self, context: &Context) -> Result {
        let Self { to, keep_attempts, rate, edit, pass } = self;
        let from = &pass.queues.dead_letters_of(&pass.queue);
        let to = to.as_deref().or_else(|| home_of(from)).ok_or_else(|| {
            Failure::usage(format!("cannot derive a target queue from the name \"{from}\""))
                .help("pass --to QUEUE; --died-in QUEUE selects the messages from that queue")
        })?;
        let edit = edit.read().await?;
        let plan = Plan { from, to: Some(to), keep_attempts, dry_run: pass.dry_run, rate, edit };
        pass.run(&plan, context).await.map(drop)
    }
}

impl Discard {
    pub(super) async fn run(self, context: &Context) -> Result {
        let Self { yes, pass } = self;
        let from = &pass.queues.dead_letters_of(&pass.queue);
        let dry_run = pass.dry_run || !yes;
        let plan = Plan { from, to: None, keep_attempts: false, dry_run, rate: None, edit: None };
        if pass.run(&plan, context).await? > 0 && !yes && !pass.dry_run {
            return Err(Failure::usage(
                "nothing was discarded: deletion is permanent and needs confirmation",
            )
            .help("run it again with --yes"));
        }
        Ok(())
    }
}

impl Pass {
    /// Runs it, prints how it went, and says how many messages it took.
    async fn run(&self, plan: &Plan<'_>, context: &Context) -> Result<u64> {
        let work = async |queues: &Queues<'_>| {
            let queue = queues.inspect(plan.from).await?;
            let ready = queue.messages;
            self.check_positions(&queue)?;
            let missing = watch::Sender::new(self.filter.named());
            let replay = if let Some(edit) = &plan.edit {
                let (fingerprint, body) = edit.prepare(&queue, &self.filter, queues).await?;
                let replay = queues.guard.replay(plan.from, plan.to).await?.only([fingerprint]);
                replay.replace_body(body, edit.content_type.as_deref())
            } else {
                // What arrives from now on is read as well, so an empty queue is no exception.
                let may_requeue = self.check_hazard(plan, queues, &context.output).await?;
                let replay = self.builder(plan, queues, missing.clone());
                if may_requeue { replay.allow_requeue() } else { replay }
            };
            let outcome = self.follow(self.configure(replay, plan), ready, context).await?;
            ignore_broken_pipe(plan.print(&outcome, ready, &context.output))?;
            self.verdict(plan, &outcome, &missing.borrow()).map(|()| outcome.moved)
        };
        self.queues.with(context, work).await
    }

    /// What another reader holds is not counted, so a position would name another message.
    fn check_positions(&self, queue: &QueueInfo) -> Result {
        if queue.consumers == 0 || !self.filter.has_positions() {
            return Ok(());
        }
        let text = format!("\"{}\" has another reader, which shifts its positions", queue.name);
        Err(Failure::new(Exit::Failed, text)
            .help("use --id, or list it again when that reader is done"))
    }

    /// Without a filter no message is given back, unless the pass is cut short; nor is any read for
    /// a dry run. Returns whether requeueing is harmless or accepted.
    async fn check_hazard(
        &self,
        plan: &Plan<'_>,
        queues: &Queues<'_>,
        output: &Output,
    ) -> Result<bool> {
        if plan.dry_run && self.filter.is_empty() {
            return Ok(false);
        }
        match queues.guard.hazard(plan.from).await? {
            None => return Ok(true),
            Some(hazard @ PeekHazard::AutoDelete) if plan.dry_run => {
                let text = format!("\"{}\" was not read: {hazard}", plan.from);
                return Err(Failure::usage(text).help(
                    "counting matches would delete the queue; replay it to a durable queue \
                     with --to and --force, without a filter",
                ));
            }
            Some(hazard) if queues.guard.accepts(hazard) => return Ok(true),
            Some(PeekHazard::Quorum) if queues.guard.can_republish(plan.from).await? => {}
            Some(PeekHazard::Quorum | PeekHazard::UnknownType) if self.filter.is_empty() => {
                output.note(format!(
                    "\"{}\" may have a delivery limit: an interruption counts as one delivery \
                     of each message in flight",
                    plan.from
                ));
            }
            Some(hazard) => return Err(refusal(plan.from, hazard)),
        }
        Ok(false)
    }

    /// Each message that it takes is struck off `missing`.
    fn builder(
        &self,
        plan: &Plan<'_>,
        queues: &Queues<'_>,
        missing: watch::Sender<Named>,
    ) -> ReplayBuilder {
        let replay = queues.mq.replay(plan.from).out_of(plan.from);
        let mut replay = match plan.to {
            Some(to) => replay.into_queue(to),
            None => replay.discard(),
        };
        if let Some(limit) = self.limit {
            replay = replay.limit(limit);
        }
        if !self.filter.is_empty() {
            let (filter, now) = (self.filter.clone(), SystemTime::now());
            replay = replay.filter(move |message| {
                let matches = filter.matches(message, now);
                if matches {
                    missing.send_modify(|missing| missing.remove(message));
                }
                matches
            });
        }
        replay
    }

    fn configure(&self, mut replay: ReplayBuilder, plan: &Plan<'_>) -> ReplayBuilder {
        if let Some(timeout) = self.timeout {
            replay = replay.deadline(timeout);
        }
        if let Some(rate) = &plan.rate {
            replay = replay.rate_limit(rate.clone());
        }
        if plan.keep_attempts {
            replay = replay.keep_attempts();
        }
        if plan.dry_run { replay.dry_run() } else { replay }
    }

    /// Shows its progress until it has ended, by itself or at Ctrl-C.
    async fn follow(
        &self,
        replay: ReplayBuilder,
        ready: u64,
        context: &Context,
    ) -> Result<ReplayOutcome> {
        let total = ready.min(self.limit.filter(|_| self.filter.is_empty()).unwrap_or(ready));
        let bar = context.output.progress(Some(total), "dead letters");
        let replay = replay.start()?;
        loop {
            tokio::select! {
                outcome = replay.outcome() => return Ok(outcome),
                () = context.interrupt.requested() => return Ok(replay.close().await),
                () = tokio::time::sleep(TICK) => {
                    let progress = replay.progress();
                    bar.set(progress.moved + progress.skipped);
                }
            }
        }
    }

    fn verdict(&self, plan: &Plan<'_>, outcome: &ReplayOutcome, missing: &Named) -> Result {
        let failure = match (outcome.error(), outcome.reason) {
            (Some(error), _) => Failure::new(Exit::of(error.kind()), error.to_string()),
            (None, ReplayReason::Cancelled) => Failure::interrupted(),
            (None, ReplayReason::Deadline) => Failure::new(Exit::TimedOut, "timed out"),
            (None, ReplayReason::Drained) if plan.edit.is_some() => {
                let text = format!("another reader took the message from \"{}\"", plan.from);
                return Err(Failure::new(Exit::NotFound, text));
            }
            (None, ReplayReason::Drained) => return missing.require_none(plan.from),
            _ => return Ok(()),
        };
        let next = match self.filter.has_positions() {
            true => "perhaps at other positions: list it before another run",
            false => "for another run",
        };
        Err(failure.help(format!("the rest is still in \"{}\", {next}", plan.from)))
    }
}

impl Plan<'_> {
    /// Prints what was done to the messages that were `ready` at the beginning.
    fn print(&self, outcome: &ReplayOutcome, ready: u64, output: &Output) -> Result {
        let Self { from, to, dry_run, .. } = *self;
        let left = ready.saturating_sub(outcome.moved);
        let verb = if to.is_some() { "replay" } else { "discard" };
        let done = format!("{verb}ed");
        if output.is_json() {
            return output.object(&json!({
                "queue": from,
                "to": to,
                done: outcome.moved,
                "skipped": outcome.skipped,
                "left": left,
                "dry_run": dry_run,
                "ended": outcome.reason.as_str(),
            }));
        }
        let done = if dry_run { format!("would {verb}") } else { done };
        let to = to.map(|to| format!(" to {to}")).unwrap_or_default();
        let messages = counted(outcome.moved, "message");
        output.line(format!("{done} {messages} from {from}{to}, leaving {left}"))
    }
}
