//! The delay queues and messages that a command covers.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use acemq::{
    Client,
    topology::names::{delay_of, delay_queues, partition_queue},
};
use clap::{Args, builder::NonEmptyStringValueParser};

use crate::{
    commands::{
        dlq::filter::Filter,
        doctor::{Status, delay_target, unreturned},
        trace::is_part_of,
    },
    connect::BrokerArguments,
    context::Context,
    exit::Exit,
    failure::{Failure, Result},
    guard::Guard,
    management::{HOW_TO_NAME, ManagementArguments},
    output::{Output, counted, escape::quoted},
};

// The arguments of every `retries` command.
#[derive(Args, Debug)]
#[command(mut_arg("position", |flag| flag.hide(true)), mut_arg("died_in", |flag| flag.hide(true)))]
pub(super) struct Scope {
    /// Queue or subscription whose retries to read
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(super) queue: String,
    /// Read only the delay queues with this delay in their name; may be repeated [default: all,
    /// which needs the management API]
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    delay: Vec<Duration>,
    #[command(flatten)]
    pub(super) filter: Filter,
    #[command(flatten)]
    broker: BrokerArguments,
    #[command(flatten)]
    management: ManagementArguments,
}

pub(super) struct DelayQueue {
    pub(super) name: String,
    /// The queue to which its messages return.
    pub(super) home: String,
    delay: Duration,
}

/// The delay queues of a scope, the longest delay first. A message that returns early moves to a
/// shorter one, so this order is less likely to miss it.
pub(super) struct DelayQueues<'a> {
    pub(super) mq: &'a Client,
    pub(super) all: Vec<DelayQueue>,
    pub(super) guard: Guard<'a>,
}

impl Scope {
    /// Connects, runs `work`, and closes the connection even on failure.
    pub(super) async fn with<T>(
        &self,
        context: &Context,
        work: impl AsyncFnOnce(&DelayQueues<'_>) -> Result<T>,
    ) -> Result<T> {
        if self.filter.has_positions() || self.filter.has_died_in() {
            return Err(Failure::usage("--position and --died-in select only dead letters")
                .help("select retries with --id or another filter"));
        }
        let mq = self.broker.connect(context).await?;
        let guard = Guard::new(&mq, &self.broker, &self.management, false, context);
        let result = async {
            let names = match self.delay.is_empty() {
                true => self.listed(&guard).await?,
                false => self.named(&mq).await?,
            };
            let mut all = Vec::from_iter(names.iter().filter_map(|name| DelayQueue::of(name)));
            all.sort_by_key(|queue| Reverse(queue.delay));
            work(&DelayQueues { mq: &mq, all, guard }).await
        };
        let result = result.await;
        let closed = mq.close().await;
        let done = result?;
        closed?;
        Ok(done)
    }

    /// A policy can have any delay, and AMQP cannot list queues.
    async fn listed(&self, guard: &Guard<'_>) -> Result<BTreeSet<String>> {
        let management = guard.management().await.as_ref().map_err(|failure| {
            Failure::new(failure.exit(), failure.text())
                .during("finding all delay queues needs the management API")
                .help(format!(
                    "{HOW_TO_NAME}, or pass --delay for each that `rabbitmqctl list_queues` shows"
                ))
        })?;
        let queues = management.queue_totals().await?;
        let is_ours = |name: &str| is_part_of(name, &self.queue);
        let delays = queues.iter().filter(|queue| delay_target(queue).is_some_and(is_ours));
        let names = BTreeSet::from_iter(delays.map(|queue| queue.name.clone()));
        if names.is_empty() && !queues.iter().any(|queue| is_ours(&queue.name)) {
            let text = format!("there is no queue \"{}\"", self.queue);
            return Err(Failure::new(Exit::NotFound, text));
        }
        Ok(names)
    }

    /// Fails for a delay that has no queue, because a typing error would look like an empty one.
    async fn named(&self, mq: &Client) -> Result<BTreeSet<String>> {
        let exists = async |name: &str| -> Result<bool> {
            Ok(name.len() <= u8::MAX.into() && mq.inspect_queue(name).await?.is_some())
        };
        let mut homes = vec![self.queue.clone()];
        for partition in (0..).map(|number| partition_queue(&self.queue, number)) {
            if !exists(&partition).await? {
                break;
            }
            homes.push(partition);
        }
        let mut names = BTreeSet::new();
        for &delay in &self.delay {
            let mut found = Vec::new();
            for name in homes.iter().flat_map(|home| delay_queues(home, delay)) {
                if exists(&name).await? {
                    found.push(name);
                }
            }
            if found.is_empty() {
                let [quorum, classic] = delay_queues(&self.queue, delay);
                let text = format!("there is no queue \"{quorum}\" or \"{classic}\"");
                return Err(Failure::new(Exit::NotFound, text));
            }
            names.extend(found);
        }
        Ok(names)
    }
}

impl DelayQueue {
    fn of(name: &str) -> Option<Self> {
        let (home, delay) = delay_of(name)?;
        Some(Self { name: name.to_owned(), home: home.to_owned(), delay })
    }
}

impl DelayQueues<'_> {
    /// A failure for each one that keeps due messages, which no command can read. Warns of those
    /// that may be on their way.
    pub(super) async fn unreturned(&self, output: &Output) -> Vec<Failure> {
        let mut failures = Vec::new();
        let Ok(management) = self.guard.management().await else { return failures };
        for DelayQueue { name, home, .. } in &self.all {
            let Some(totals) = self.guard.totals(name).await else { continue };
            let Some(finding) = unreturned(totals, management).await else { continue };
            let text = format!("{}; run `acemq doctor {}`", finding.message, quoted(home));
            match finding.status {
                Status::Problem => failures.push(Failure::new(Exit::Failed, text)),
                _ => output.warn(text),
            }
        }
        failures
    }

    /// How many messages wait in one. Fails if it is no delay queue, or if another reader or the
    /// broker may hold some back.
    pub(super) async fn ready(&self, queue: &DelayQueue) -> Result<u64> {
        let Some(info) = self.mq.inspect_queue(&queue.name).await? else { return Ok(0) };
        // The library's other refusals are beside the point for a queue that is only named like one.
        let peek = self.guard.peek(&queue.name).await?.allow_requeue().allow_reorder();
        if !peek.check().await? {
            let DelayQueue { name, home, .. } = queue;
            let text = format!(
                "\"{name}\" is not a delay queue: its messages do not expire into \"{home}\""
            );
            return Err(Failure::usage(text));
        }
        self.guard.check_no_other_reader(&info).await.map(|()| info.messages)
    }
}

/// Whether a failure concerns only one delay queue, so that the others can still be read.
pub(super) fn is_local(failure: &Failure) -> bool {
    matches!(failure.exit(), Exit::NotFound | Exit::Refused | Exit::Usage | Exit::Failed)
}

/// Reports the failures of the delay queues that were not read to their end.
pub(super) fn require_complete(mut failures: Vec<Failure>, output: &Output) -> Result {
    let fatal = failures.pop_if(|failure| !is_local(failure));
    failures.iter().for_each(|failure| output.warn(failure.text()));
    if let Some(fatal) = fatal {
        return Err(fatal);
    }
    if failures.is_empty() {
        return Ok(());
    }
    let queues = counted(failures.len() as u64, "delay queue");
    Err(Failure::new(Exit::Failed, format!("the result is incomplete: failed on {queues}")))
}
