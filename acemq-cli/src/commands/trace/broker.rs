//! What the broker knows about a queue without reading it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acemq::{
    Client, Headers,
    management::{Management, QueueDetails, Routes},
    topology::names::{delay_of, home_of, partition_queue},
};
use tokio::time::timeout;

use super::coverage::Coverage;
use crate::{
    commands::doctor::{delay_target, failures_queues, subscription_of},
    guard::has_single_active_consumer,
    output::counted,
};

const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Broker {
    /// `None` if it is not given or unavailable, which the caller reports.
    mq: Option<Client>,
    /// The error is why there is none.
    pub(super) management: Result<Management, String>,
    /// The management API's queues, whose counts lag by a few seconds.
    listed: BTreeMap<String, QueueDetails>,
    /// The queues of `on_dead_letter` handlers.
    failures: BTreeSet<String>,
    /// The queues that the user named.
    named: BTreeSet<String>,
}

/// A count is `None` if the broker has not reported it.
#[derive(Clone, Default)]
pub(super) struct Depth {
    pub(super) queue: String,
    pub(super) is_missing: bool,
    pub(super) ready: Option<u64>,
    pub(super) unacknowledged: Option<u64>,
    pub(super) consumers: Option<u64>,
    /// In its delay queues.
    pub(super) retrying: Option<u64>,
    /// Whether the management API's last count had messages, which may since have been delivered.
    pub(super) was_busy: bool,
    pub(super) is_ordered: bool,
    pub(super) is_exclusive: bool,
    pub(super) is_stream: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) exists: bool,
    pub(super) ready: u64,
    pub(super) consumers: u64,
}

impl Broker {
    pub(crate) async fn new(
        mq: Option<Client>,
        mut management: Result<Management, String>,
        named: &[String],
    ) -> Self {
        let mut listed = BTreeMap::new();
        let mut failures = BTreeSet::new();
        if let Ok(api) = &management {
            let list = async {
                let queues = api.queue_totals().await?;
                Ok::<_, acemq::Error>((failures_queues(&queues, api).await?, queues))
            };
            match list.await {
                Ok((found, queues)) => {
                    failures = found;
                    listed.extend(queues.into_iter().map(|queue| (queue.name.clone(), queue)));
                }
                Err(error) => management = Err(error.to_string()),
            }
        }
        let named = named.iter().map(|name| home_of(name).unwrap_or(name).to_owned()).collect();
        Self { mq, management, listed, failures, named }
    }

    /// Why the queues and bindings are unknown.
    pub(super) fn blindness(&self) -> Option<&String> {
        self.management.as_ref().err()
    }

    /// The listed queues, except those that only their own connection can read.
    pub(super) fn readable(&self) -> impl Iterator<Item = &String> {
        self.listed.values().filter(|queue| !queue.exclusive).map(|queue| &queue.name)
    }

    /// The known queues that may have a consumer.
    pub(super) fn work_queues(&self) -> BTreeSet<String> {
        let is_work =
            |queue: &&QueueDetails| home_of(&queue.name).is_none() && delay_target(queue).is_none();
        let listed = self.listed.values().filter(is_work).map(|queue| &queue.name);
        listed.chain(&self.named).cloned().collect()
    }

    /// The queues to which the user has limited the trace.
    pub(super) fn named(&self) -> impl Iterator<Item = &str> {
        self.named.iter().map(String::as_str)
    }

    /// The delay queues of the named queues, or else of all.
    pub(super) fn delay_queues(&self) -> impl Iterator<Item = &str> {
        let is_searched = |home: &str| {
            let is_of = |name| is_part_of(home, name) || self.copied_from(home) == Some(name);
            self.named.is_empty() || self.named().any(is_of)
        };
        let delays = self.listed.values().filter(move |queue| {
            !queue.exclusive
                && delay_of(&queue.name).is_some()
                && delay_target(queue).is_some_and(is_searched)
        });
        delays.map(|queue| queue.name.as_str())
    }

    /// The dead-letter, parking and delay queues with messages that only their own connection can read.
    pub(super) fn exclusive_with_messages(&self) -> impl Iterator<Item = &str> {
        let queues = self.listed.values().filter(|queue| {
            let holds_letters = home_of(&queue.name).is_some() || delay_target(queue).is_some();
            queue.exclusive && holds_letters && queue.messages > Some(0)
        });
        queues.map(|queue| queue.name.as_str())
    }

    /// Whether a client holds some of its messages. Only a classic queue's count is current.
    pub(super) fn is_held(&self, queue: &str) -> bool {
        let details = self.listed.get(queue);
        details.is_some_and(|it| it.kind == "classic" && it.messages_unacknowledged > Some(0))
    }

    pub(crate) fn is_quorum(&self, queue: &str) -> bool {
        self.listed.get(queue).is_some_and(|details| details.kind == "quorum")
    }

    /// Each failures queue, with its subscription.
    pub(super) fn failures_queues(&self) -> impl Iterator<Item = (&str, &str)> {
        self.failures.iter().filter_map(|queue| Some((queue.as_str(), subscription_of(queue)?)))
    }

    /// For a failures queue, the subscription whose dead letters are copied to it.
    pub(super) fn copied_from<'q>(&self, queue: &'q str) -> Option<&'q str> {
        subscription_of(queue).filter(|_| self.failures.contains(queue))
    }

    /// The queues that are bound now.
    pub(super) async fn routes(&mut self, exchange: &str, key: &str, headers: &Headers) -> Routes {
        let mut routes = Routes::default();
        if exchange.is_empty() {
            routes.queues.insert(key.to_owned());
            return routes;
        }
        if let Ok(api) = &self.management {
            match api.routes_of(exchange, key, headers).await {
                Ok(routes) => return routes,
                Err(error) => self.management = Err(error.to_string()),
            }
        }
        routes.doubts.extend(self.blindness().cloned());
        routes
    }

    /// The queue, followed by the partitions to which its subscription forwards.
    pub(super) async fn with_partitions(
        &mut self,
        queue: &str,
        coverage: &mut Coverage<'_>,
    ) -> Vec<String> {
        let mut queues = vec![queue.to_owned()];
        for name in (0..).map(|partition| partition_queue(queue, partition)) {
            if !self.inspect(&name, coverage).await.is_some_and(|counts| counts.exists) {
                break;
            }
            queues.push(name);
        }
        queues
    }

    pub(super) async fn depth(&mut self, queue: String, coverage: &mut Coverage<'_>) -> Depth {
        let details = self.listed.get(&queue).cloned();
        let delays = self.listed.values().filter(|other| delay_target(other) == Some(&queue));
        let delays = Vec::from_iter(delays.cloned());
        let mut retrying = details.as_ref().map(|_| 0);
        for delay in &delays {
            let waiting = self.inspect(&delay.name, coverage).await;
            retrying = retrying.zip(waiting).map(|(sum, counts)| sum + counts.ready);
        }
        let counts = self.inspect(&queue, coverage).await;
        let consumers = counts.map(|counts| counts.consumers);
        Depth {
            queue,
            is_missing: counts.is_some_and(|counts| !counts.exists),
            ready: counts.map(|counts| counts.ready),
            unacknowledged: match consumers {
                Some(0) => Some(0),
                _ => details.as_ref().and_then(|details| details.messages_unacknowledged),
            },
            consumers,
            retrying,
            was_busy: details.iter().chain(&delays).any(|listed| listed.messages_ready > Some(0)),
            is_ordered: details.as_ref().is_some_and(has_single_active_consumer),
            is_exclusive: details.as_ref().is_some_and(|details| details.exclusive),
            is_stream: details.is_some_and(|details| details.kind == "stream"),
        }
    }

    /// The current counts. `None` if the broker does not tell.
    pub(super) async fn inspect(
        &mut self,
        queue: &str,
        coverage: &mut Coverage<'_>,
    ) -> Option<Counts> {
        // The broker logs an error for a missing queue, and refuses an exclusive one.
        match self.listed.get(queue) {
            None if self.management.is_ok() || queue.len() > u8::MAX.into() => {
                return Some(Counts::default());
            }
            Some(details) if details.exclusive => return None,
            _ => {}
        }
        let why = match timeout(INSPECT_TIMEOUT, self.mq.as_ref()?.inspect_queue(queue)).await {
            Ok(Ok(None)) => return Some(Counts::default()),
            Ok(Ok(Some(info))) => {
                let consumers = info.consumers.into();
                return Some(Counts { exists: true, ready: info.messages, consumers });
            }
            Ok(Err(error)) if !error.is_transient() => {
                coverage.gap(error.to_string());
                return None;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => format!("no response within {INSPECT_TIMEOUT:?}"),
        };
        self.mq = None;
        coverage.gap(format!("the broker is unavailable: {why}"));
        None
    }
}

impl Depth {
    /// Not the opposite of [`has_messages`](Self::has_messages), because a count may be unknown.
    pub(super) fn is_empty(&self) -> bool {
        [self.ready, self.unacknowledged, self.retrying] == [Some(0); 3] && !self.was_busy
    }

    pub(super) fn has_messages(&self) -> bool {
        [self.ready, self.unacknowledged, self.retrying].iter().any(|count| *count > Some(0))
    }

    pub(super) fn needs_consumer(&self) -> bool {
        self.consumers == Some(0) && self.has_messages() && !self.is_stream
    }

    /// The counts of a queue that has messages.
    pub(super) fn describe(&self) -> String {
        let positive = |count: Option<u64>| count.filter(|count| *count > 0);
        let holder = if self.is_ordered { "its ordered consumer" } else { "a consumer" };
        let facts = [
            positive(self.ready).map(|count| format!("{} ready", counted(count, "message"))),
            positive(self.unacknowledged).map(|count| format!("{count} held by {holder}")),
            positive(self.retrying).map(|count| format!("{count} waiting for a retry")),
            self.needs_consumer().then(|| "no consumer".to_owned()),
        ];
        format!("{} has {}", self.queue, Vec::from_iter(facts.into_iter().flatten()).join(", "))
    }
}

/// Whether `name` is the queue or one of its partitions.
pub(crate) fn is_part_of(name: &str, queue: &str) -> bool {
    let number = name.rsplit(|c: char| !c.is_ascii_digit()).next().and_then(|end| end.parse().ok());
    name == queue || number.is_some_and(|number| name == partition_queue(queue, number))
}
