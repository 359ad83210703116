//! A consumer's options as the user has given them, before they are checked.

use std::{any::TypeId, sync::Arc, time::Duration};

use crate::{
    connection::Client,
    consume::{failures_queue::FailuresQueue, ordered::OrderedBy, run::Feed},
    error::Error,
    handler::{Handling, OnFailure},
    rate_limit::RateLimit,
    retry::RetryPolicy,
    runtime::Phase,
    topology::Queue,
    transport::Order,
};

const DEFAULT_PREFETCH: u16 = 20;
/// Per handler. With the preset of 60 seconds, these messages and their failed batch can time out
/// in turn within RabbitMQ's consumer timeout of 30 minutes.
const SHARED_PREFETCH: u16 = 26;
const MAX_FORWARDING_DELAY: Duration = Duration::from_secs(5);

/// The options that do not depend on the payload's type.
#[derive(Clone)]
pub(crate) struct Options {
    pub(crate) client: Client,
    pub(crate) queue: Arc<str>,
    pub(crate) feed: Feed,
    pub(crate) handling: Handling,
    pub(crate) routes: Arc<[(String, TypeId)]>,
    pub(super) prefetch: Option<u16>,
    /// The prefetch without that option, unless the feed needs more.
    pub(super) default_prefetch: u16,
    pub(super) concurrency: usize,
    pub(super) exclusive: bool,
    pub(crate) declares: bool,
    pub(super) rate_limit: Option<RateLimit>,
    pub(crate) retry: Option<RetryPolicy>,
    pub(super) crash_limit: Option<u32>,
    /// Its failures and cooldown.
    pub(super) breaker: Option<(u16, Duration)>,
    pub(crate) ordered_by: Option<OrderedBy>,
    /// Set for partitions whose publishers choose the queue, to what is known about those queues.
    pub(crate) partition: Option<Order>,
    pub(super) on_failure: Option<OnFailure>,
    pub(crate) rejects: bool,
    pub(super) assumes_single_consumer: bool,
    pub(super) assumes_dead_letter_policy: bool,
    /// Whether the consumer only moves messages to the partitions in which they are handled.
    pub(super) only_forwards: bool,
    /// The queue that a subscription or pipeline step declares.
    pub(crate) declaration: Option<Queue>,
    /// Whether its transaction also waits for its output's store, for up to another handler timeout.
    pub(crate) stores_outputs: bool,
    /// The queue that gets copies of its dead letters.
    pub(crate) reports_failures: Option<Arc<FailuresQueue>>,
    /// Set for the consumer of that queue.
    pub(crate) reads_failures: Option<Arc<FailuresQueue>>,
    /// When a closing client stops it.
    pub(crate) phase: Phase,
    /// A mistake that was found by a call which cannot fail. The start reports it.
    pub(crate) fault: Option<&'static str>,
    /// Makes the error of an event whose codec the client lacks, from the action that failed.
    pub(crate) missing_codec: Option<fn(&str) -> Error>,
}

impl Options {
    pub(super) fn new(client: Client, queue: Arc<str>) -> Self {
        Self {
            client,
            queue,
            feed: Feed::Each,
            handling: Handling::default(),
            routes: Arc::default(),
            prefetch: None,
            default_prefetch: DEFAULT_PREFETCH,
            concurrency: 1,
            exclusive: false,
            declares: true,
            rate_limit: None,
            retry: None,
            crash_limit: None,
            breaker: None,
            ordered_by: None,
            partition: None,
            on_failure: None,
            rejects: false,
            assumes_single_consumer: false,
            assumes_dead_letter_policy: false,
            only_forwards: false,
            declaration: None,
            stores_outputs: false,
            reports_failures: None,
            reads_failures: None,
            phase: Phase::Consumers,
            fault: None,
            missing_codec: None,
        }
    }

    /// The options for forwarding this ordered consumer's messages instead of handling them. The
    /// prefetch stays, because replicas that still handle them must agree on it.
    pub(crate) fn for_forwarding(&self) -> Self {
        let prefetch = self.capped_prefetch();
        Self {
            prefetch: Some(prefetch),
            concurrency: prefetch.into(),
            // A second replica cannot start its exclusive partition consumers, which come first.
            assumes_single_consumer: self.assumes_single_consumer || self.exclusive,
            assumes_dead_letter_policy: self.assumes_dead_letter_policy,
            declares: self.declares,
            declaration: self.declaration.clone(),
            reports_failures: self.reports_failures.clone(),
            ordered_by: self.ordered_by.clone(),
            on_failure: Some(OnFailure::retry_forever(MAX_FORWARDING_DELAY)),
            only_forwards: true,
            routes: Arc::clone(&self.routes),
            ..Self::new(self.client.clone(), Arc::clone(&self.queue))
        }
    }

    pub(crate) fn is_ordered(&self) -> bool {
        self.ordered_by.is_some() || self.partition.is_some()
    }

    /// Whether a failing message stays unacknowledged, so that restarts count against its delivery limit.
    pub(super) fn holds_failures(&self) -> bool {
        self.is_ordered() || self.on_failure.is_some_and(OnFailure::is_forever)
    }

    pub(super) fn prefetch(&self) -> u16 {
        let handlers = u16::try_from(self.concurrency).unwrap_or(u16::MAX);
        let needed = match self.feed {
            // The next batch arrives while the others run.
            Feed::Batches { size, .. } => size.saturating_mul(handlers.saturating_add(1)),
            // A rolling deploy may add sharing, and ordered replicas must agree on the prefetch.
            Feed::SharedTransactions(_) if !self.is_ordered() => {
                SHARED_PREFETCH.saturating_mul(handlers)
            }
            _ => 0,
        };
        self.prefetch.unwrap_or_else(|| self.default_prefetch.max(needed))
    }

    /// The prefetch, lowered to what the rate limit can use.
    pub(super) fn capped_prefetch(&self) -> u16 {
        self.prefetch().min(self.rate_limit.as_ref().map_or(u16::MAX, RateLimit::max_prefetch))
    }
}
