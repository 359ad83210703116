//! Refuses the settings that are invalid, or that contradict each other or the consumer's mode.
//!
//! A builder takes its options in any order, and before the call that chooses the mode. Each list here
//! belongs to one mode or one way of treating failures, and applies only to that.

use super::{crashes::SUSPECT, mode::Mode, settings::Settings};
use crate::{
    error::{ErrorKind, Result},
    handler::{HandlerContext, OnFailure},
    topology::check_names_of,
    transport::check_queue_name,
};

pub(super) const NO_PREFETCH: &str = "the prefetch is 0; it must be at least 1";

/// The reason of the first condition that holds.
fn first<const N: usize>(conditions: [(bool, &'static str); N]) -> Option<&'static str> {
    conditions.into_iter().find_map(|(holds, why)| holds.then_some(why))
}

impl Settings {
    pub(super) fn check(&self) -> Result<()> {
        let refuse = |why: &str| Err(self.error(ErrorKind::Config, "start", why));
        if let Some(option) = self.conflict_with_reader() {
            return refuse(&format!("`deliveries` cannot be combined with {option}"));
        }
        let conflict = (self.conflict_with_batches())
            .or(self.fault)
            .or_else(|| self.conflict_with_order())
            .or_else(|| self.invalid_option());
        if let Some(why) = conflict {
            return refuse(why);
        }
        if let Some(missing) = self.missing_codec {
            return Err(missing("handle").with_queue(&*self.queue));
        }
        self.policy.check()?;
        if !self.rejects {
            return check_names_of(&self.queue, &self.policy);
        }
        match self.conflict_with_rejecting() {
            Some(option) => refuse(&format!("`reject_failures` cannot be combined with {option}")),
            None => check_queue_name("use", &self.queue),
        }
    }

    fn invalid_option(&self) -> Option<&'static str> {
        let breaker = self.breaker.as_deref();
        let invalid = first([
            (self.queue.is_empty(), "the queue has no name"),
            (self.prefetch == 0, NO_PREFETCH),
            (self.concurrency == 0, "the concurrency is 0; it must be at least 1"),
            (
                self.identity.allows_missing_ids && !self.identity.needs_ids,
                "`allow_missing_ids` has no effect without an inbox, or with an `idempotency_key`; \
                 remove it",
            ),
            (
                self.rejects && self.identity.refuses_missing_ids(),
                "`reject_failures` cannot park a message without an id, which the inbox would not \
                 recognize again; add an `idempotency_key`, or `allow_missing_ids` if every \
                 publisher sets an id",
            ),
            (
                self.assumes_single_consumer && !self.is_ordered(),
                "`assume_single_consumer()` has no effect without ordering; remove it",
            ),
            (
                self.assumes_dead_letter_policy && !self.holds_failures(),
                "`assume_dead_letter_policy()` has no effect without ordering or `retry_forever`; \
                 remove it",
            ),
            (
                self.crash_limit.is_some_and(|limit| limit <= SUSPECT),
                "`crash_limit` must be at least 3",
            ),
            (
                self.rate_limit.as_ref().is_some_and(|limit| !limit.is_valid()),
                "the count and period of `rate_limit` must be greater than zero",
            ),
            (
                breaker.is_some_and(|breaker| breaker.threshold == 0 || breaker.cooldown.is_zero()),
                "the failures and cooldown of `circuit_breaker` must be greater than zero",
            ),
            (
                breaker.is_some_and(|breaker| breaker.threshold > self.capped(self.prefetch)),
                "`circuit_breaker` needs more failures than the prefetch allows in flight; lower \
                 them, or raise `prefetch` or `rate_limit`",
            ),
        ]);
        invalid.or_else(|| self.on_failure.and_then(OnFailure::fault))
    }

    fn conflict_with_batches(&self) -> Option<&'static str> {
        match self.mode {
            Mode::Batches { size, .. } => first([
                (size == 0, "the batch size is 0; it must be at least 1"),
                (
                    size > self.prefetch,
                    "the prefetch is below the batch size, so no batch could fill; raise or remove \
                     `prefetch`",
                ),
                (
                    !self.middleware.is_empty(),
                    "a batch consumer cannot have a `layer`, which wraps one message; move the \
                     middleware into the handler",
                ),
            ]),
            Mode::SharedTransactions(_) => first([
                (
                    self.prefetch == 1,
                    "with a prefetch of 1 no message could share a transaction; raise `prefetch`, \
                     or use `in_transaction`",
                ),
                (
                    self.rate_limit.is_some(),
                    "`rate_limit` would wait inside a shared transaction; remove it, or use \
                     `in_transaction`",
                ),
            ]),
            Mode::Single | Mode::Pulled(_) | Mode::Failures(_) => None,
        }
    }

    /// The first option that needs a handler, with the reason and the fix.
    fn conflict_with_reader(&self) -> Option<&'static str> {
        self.mode.reader()?;
        first([
            (
                self.in_progress_wait != HandlerContext::DEFAULT_IN_PROGRESS_WAIT,
                "`in_progress_wait`, which needs an idempotent consumer; remove it",
            ),
            (
                self.concurrency != 1,
                "`concurrency`, because the reader runs the work; spawn tasks, which `prefetch` \
                 limits",
            ),
            (
                self.handler_timeout.is_some(),
                "`handler_timeout`, which could not cancel the reader; use `tokio::time::timeout`",
            ),
            (
                !self.middleware.is_empty(),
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

    fn conflict_with_order(&self) -> Option<&'static str> {
        if !self.is_ordered() {
            return (self.on_failure.is_some() && !self.rejects).then_some(
                "`on_failure` requires ordering; add an option such as `ordered_by_key`, or use a \
                 retry policy",
            );
        }
        first([
            (
                self.policy.max_attempts() > 1,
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
                self.policy.max_attempts() > 1,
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
                self.mode.batch_processor().is_some(),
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
