//! Converting a consumer's options into its plan, or refusing them.
//!
//! Each list of conflicts belongs to one feed or one discipline. An option that it cannot apply is
//! refused there, so that none is silently ignored.

use std::{
    fmt,
    future::IntoFuture,
    sync::{Arc, Once},
};

use tokio::sync::Semaphore;

use super::{
    checks,
    needs::QueueNeeds,
    options::Options,
    plan::{DisciplineSettings, Plan},
    routers,
};
use crate::{
    consume::{
        consumer::{Consumer, NO_PREFETCH},
        copying::{Breaker, CopyingSettings, MIN_CRASH_LIMIT},
        ordered::{OrderedBy, OrderedSettings},
        run::{Feed, Settings, consumer_error},
        settle::Copier,
    },
    error::{ErrorKind, Result},
    handler::{Handling, OnFailure, Processor},
    retry::RetryPolicy,
    topology::{QueueFacts, check_names_of},
    transport::check_queue_name,
    util::BoxFuture,
};

/// Starts a consumer when awaited. Created by [`ConsumerBuilder::start`](crate::ConsumerBuilder::start).
///
/// It resolves to a [`Consumer`], or for [`Partitions`](crate::partition::Partitions) to a
/// [`PartitionedConsumer`](crate::partition::PartitionedConsumer).
#[must_use = "nothing starts until this is awaited"]
pub struct StartConsumer<Q = ()> {
    pub(crate) options: Options,
    pub(crate) processor: Arc<dyn Processor>,
    pub(crate) queues: Q,
}

impl StartConsumer {
    pub(crate) fn new(options: Options, processor: impl Processor + 'static) -> Self {
        Self { options, processor: Arc::new(processor), queues: () }
    }

    /// It needs no server, so a refusal can precede every declaration.
    pub(crate) fn plan(self) -> Result<Plan> {
        let Self { mut options, processor, .. } = self;
        options.check_feed()?;
        options.refuse(options.fault)?;
        let discipline = options.discipline()?;
        options.refuse(options.invalid_option())?;
        if let Some(missing) = options.missing_codec {
            return Err(missing("handle").with_queue(&*options.queue));
        }
        let retry = options.retry.take().unwrap_or_else(RetryPolicy::none);
        retry.check()?;
        match options.rejects {
            true => check_queue_name("use", &options.queue)?,
            false => check_names_of(&options.queue, &retry)?,
        }
        options.handling.identity.cannot_park = options.rejects;
        options.handling.retries_in_place = !matches!(discipline, DisciplineSettings::Copying(_));
        options.handling.age_limit =
            options.on_failure.map_or_else(|| retry.age_limit(), OnFailure::age_limit);
        let needs = QueueNeeds::of(&options);
        let unmet = options.declaration.iter().flat_map(|it| needs.unmet(&QueueFacts::planned(it)));
        options
            .refuse(unmet.map(str::to_owned).reduce(|all, next| format!("{all}; also, {next}")))?;
        let has_expiring_queue = options
            .declaration
            .as_ref()
            .is_some_and(|queue| queue.spec.arguments.contains_key("x-expires"));
        let settings = Settings {
            delays: (!options.handling.retries_in_place).then(|| retry.clone()),
            prefetch: options.prefetch(),
            routes: options.routes,
            client: options.client,
            queue: options.queue,
            subscription: None,
            reads_failures: options.reads_failures,
            feed: options.feed,
            handling: options.handling,
            concurrency: options.concurrency,
            exclusive: options.exclusive,
            declares: options.declares,
            rate_limit: options.rate_limit,
        };
        routers::check(&settings)?;
        checks::retention(&settings, &retry, &*processor)?;
        let (phase, (streak, route_checked)) = (options.phase, Default::default());
        Ok(Plan {
            settings,
            discipline,
            processor,
            needs,
            has_expiring_queue,
            phase,
            streak,
            route_checked,
        })
    }
}

/// The reason of the first condition that holds.
fn first<const N: usize>(conditions: [(bool, &'static str); N]) -> Option<&'static str> {
    conditions.into_iter().find_map(|(holds, why)| holds.then_some(why))
}

impl Options {
    fn refuse(&self, why: Option<impl AsRef<str>>) -> Result<()> {
        let Some(why) = why else { return Ok(()) };
        Err(consumer_error(&self.queue, ErrorKind::Config, "start", why.as_ref()))
    }

    fn refuse_beside(&self, call: &str, option: Option<&str>) -> Result<()> {
        self.refuse(option.map(|option| format!("`{call}` cannot be combined with {option}")))
    }

    fn has_retries(&self) -> bool {
        self.retry.as_ref().is_some_and(|retry| retry.max_attempts() > 1)
    }

    fn discipline(&self) -> Result<DisciplineSettings> {
        if self.is_ordered() {
            self.refuse(self.conflict_with_order())?;
        }
        if self.rejects {
            self.refuse_beside("reject_failures", self.conflict_with_rejecting())?;
        }
        Ok(match (self.is_ordered(), self.on_failure) {
            (true, _) => DisciplineSettings::Ordered(self.ordered()),
            (false, Some(on_failure)) if self.rejects => DisciplineSettings::Rejecting(on_failure),
            (false, _) => {
                self.refuse(self.conflict_with_copying())?;
                DisciplineSettings::Copying(CopyingSettings {
                    retry: self.retry.clone().unwrap_or_else(RetryPolicy::none),
                    breaker: self
                        .breaker
                        .map(|(failures, cooldown)| Arc::new(Breaker::new(failures, cooldown))),
                    crash_limit: self.crash_limit,
                    failures: self.reports_failures.clone(),
                })
            }
        })
    }

    fn ordered(&self) -> OrderedSettings {
        let runs_several = self.concurrency > 1 || self.feed.batch_processor().is_some();
        // Other libraries send no ordering key, so a partition is split by key only if that gains something.
        let of_partition = if runs_several { OrderedBy::Key } else { OrderedBy::WholeQueue };
        let by = self.ordered_by.clone().unwrap_or(of_partition);
        let needs_keys = runs_several
            && !self.only_forwards
            && matches!(by, OrderedBy::Key | OrderedBy::EventKey);
        OrderedSettings {
            by,
            on_failure: self.on_failure.unwrap_or_default(),
            copier: (!self.rejects).then(|| Arc::new(Copier::new(self.reports_failures.clone()))),
            partition: self.partition,
            keyless_warning: needs_keys.then(|| Arc::new(Once::new())),
            spare_channel: Arc::new(Semaphore::new(1)),
        }
    }

    fn invalid_option(&self) -> Option<&'static str> {
        let identity = &self.handling.identity;
        let invalid = first([
            (self.queue.is_empty(), "the queue has no name"),
            (self.prefetch() == 0, NO_PREFETCH),
            (self.concurrency == 0, "the concurrency is 0; it must be at least 1"),
            (
                identity.allows_missing_ids && !identity.needs_ids,
                "`allow_missing_ids` has no effect without an inbox, or with an `idempotency_key`; \
                 remove it",
            ),
            (
                self.assumes_single_consumer && !self.is_ordered(),
                "`assume_single_consumer()` has no effect without ordering; remove it",
            ),
            (
                self.assumes_dead_letter_policy
                    && !(self.is_ordered() || self.rejects || self.reports_failures.is_some()),
                "`assume_dead_letter_policy()` has no effect without ordering, `reject_failures` or \
                 `on_dead_letter`; remove it",
            ),
            (
                self.rate_limit.as_ref().is_some_and(|limit| !limit.is_valid()),
                "the count and period of `rate_limit` must be greater than zero",
            ),
        ]);
        invalid.or_else(|| self.on_failure.and_then(OnFailure::fault))
    }

    fn check_feed(&self) -> Result<()> {
        match self.feed {
            Feed::Each => Ok(()),
            Feed::Pull(_) => self.refuse_beside("deliveries", self.conflict_with_reader()),
            Feed::Batches { size, .. } => self.refuse(first([
                (size == 0, "the batch size is 0; it must be at least 1"),
                (
                    size > self.prefetch(),
                    "the prefetch is below the batch size, so no batch could fill; raise or remove \
                     `prefetch`",
                ),
                (
                    !self.handling.middleware.is_empty(),
                    "a batch consumer cannot have a `layer`, which wraps one message; move the \
                     middleware into the handler",
                ),
            ])),
            Feed::SharedTransactions(_) => self.refuse(first([
                (
                    self.prefetch() == 1,
                    "with a prefetch of 1 no message could share a transaction; raise `prefetch`, \
                     or use `in_transaction`",
                ),
                (
                    self.rate_limit.is_some(),
                    "`rate_limit` would wait inside a shared transaction; remove it, or use \
                     `in_transaction`",
                ),
            ])),
        }
    }

    /// The first option that needs a handler, with the reason and the fix.
    fn conflict_with_reader(&self) -> Option<&'static str> {
        first([
            (
                self.handling.in_progress_wait != Handling::default().in_progress_wait,
                "`in_progress_wait`, which needs an idempotent consumer; remove it",
            ),
            (
                self.concurrency != 1,
                "`concurrency`, because the reader runs the work; spawn tasks, which `prefetch` \
                 limits",
            ),
            (
                self.handling.timeout.is_some(),
                "`handler_timeout`, which could not cancel the reader; use `tokio::time::timeout`",
            ),
            (
                !self.handling.middleware.is_empty(),
                "a `layer`, which could not wrap the reader; move the middleware into its loop",
            ),
            (
                self.rate_limit.is_some(),
                "`rate_limit`, because unread messages could be taken all at once; pace the reader",
            ),
            (
                self.breaker.is_some(),
                "`circuit_breaker`, which probes with a handler; use `Consumer::pause`",
            ),
            (
                self.is_ordered(),
                "an ordering option, because later messages overtake a failed one; use a handler",
            ),
        ])
    }

    fn conflict_with_copying(&self) -> Option<&'static str> {
        first([
            (
                self.on_failure.is_some(),
                "`on_failure` requires ordering; add an option such as `ordered_by_key`, or use a \
                 retry policy",
            ),
            (
                self.crash_limit.is_some_and(|limit| limit < MIN_CRASH_LIMIT),
                "`crash_limit` must be at least 3",
            ),
            (
                self.breaker
                    .is_some_and(|(failures, cooldown)| failures == 0 || cooldown.is_zero()),
                "the failures and cooldown of `circuit_breaker` must be greater than zero",
            ),
            (
                self.breaker.is_some_and(|(failures, _)| failures > self.capped_prefetch()),
                "`circuit_breaker` needs more failures than the prefetch allows in flight; lower \
                 them, or raise `prefetch` or `rate_limit`",
            ),
        ])
    }

    fn conflict_with_order(&self) -> Option<&'static str> {
        first([
            (
                self.partition.is_some() && (self.ordered_by.is_some() || self.rejects),
                "partitions have their own order and dead-letter queues; remove the ordering option or \
                 `reject_failures`",
            ),
            (
                self.has_retries(),
                "an ordered consumer cannot have a retry policy, because retries would reorder \
                 messages; use `on_failure` instead",
            ),
            (
                self.crash_limit.is_some(),
                "an ordered consumer cannot have a `crash_limit`, because counting crashes reorders \
                 messages",
            ),
            (
                self.breaker.is_some(),
                "an ordered consumer cannot have a `circuit_breaker`, because probing reorders \
                 messages; use `on_failure` with `retry_forever` or `retry_in_place` instead",
            ),
        ])
    }

    /// The first option that needs a copy of the message, with the fix.
    fn conflict_with_rejecting(&self) -> Option<&'static str> {
        let stops = self.on_failure.is_some_and(OnFailure::stops);
        first([
            (
                self.has_retries(),
                "`retry`, which republishes failed messages; use `OnFailure::retry_in_place`",
            ),
            (
                self.breaker.is_some(),
                "`circuit_breaker`, which republishes waiting messages; use \
                 `OnFailure::retry_forever`",
            ),
            (
                self.crash_limit.is_some_and(|limit| limit != u32::MAX),
                "`crash_limit`, which republishes redelivered messages; use the queue's delivery \
                 limit",
            ),
            (
                self.feed.batch_processor().is_some(),
                "batches or shared transactions, which republish deferred messages; handle each \
                 message by itself",
            ),
            (
                stops && !self.is_ordered(),
                "a policy that stops, because there is no ordering key to halt; add `then_skip()` \
                 to reject the message after its last attempt",
            ),
        ])
    }
}

impl IntoFuture for StartConsumer {
    type Output = Result<Consumer>;
    type IntoFuture = BoxFuture<'static, Result<Consumer>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.plan()?.start().await })
    }
}

impl<Q> fmt::Debug for StartConsumer<Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StartConsumer").field("queue", &self.options.queue).finish_non_exhaustive()
    }
}
