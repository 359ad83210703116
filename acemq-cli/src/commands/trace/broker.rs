//! What the broker knows about a queue without reading it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acemq::{
    Client, ErrorKind,
    management::{Management, QueueDetails},
};
use tokio::time::timeout;

use super::{coverage::Coverage, message::Address};
use crate::{
    commands::{dlq::home_of, doctor::delay_target},
    guard::has_single_active_consumer,
    output::counted,
};

const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Broker {
    /// `None` if it is not given or unavailable, which the caller reports.
    mq: Option<Client>,
    /// The error is why there is none.
    management: Result<Management, String>,
    /// The management API's queues, whose counts lag by a few seconds.
    listed: BTreeMap<String, QueueDetails>,
    /// The queues that the user named.
    named: BTreeSet<String>,
}

/// A count is `None` if the broker has not reported it.
#[derive(Clone, Default)]
pub(super) struct Depth {
    pub(super) ready: Option<u64>,
    pub(super) unacknowledged: Option<u64>,
    pub(super) consumers: Option<u64>,
    /// In its delay queues.
    pub(super) retrying: Option<u64>,
    pub(super) is_ordered: bool,
    pub(super) is_stream: bool,
}

impl Broker {
    pub(crate) async fn new(
        mq: Option<Client>,
        mut management: Result<Management, String>,
        named: &[String],
    ) -> Self {
        let mut listed = BTreeMap::new();
        if let Ok(api) = &management {
            match api.queue_totals().await {
                Ok(queues) => listed.extend(queues.into_iter().map(|it| (it.name.clone(), it))),
                Err(error) => management = Err(error.to_string()),
            }
        }
        let named = named.iter().map(|it| home_of(it).unwrap_or(it).to_owned()).collect();
        Self { mq, management, listed, named }
    }

    /// Why the queues and bindings are unknown.
    pub(super) fn blindness(&self) -> Option<&String> {
        self.management.as_ref().err()
    }

    pub(super) fn listed(&self) -> impl Iterator<Item = &String> {
        self.listed.keys()
    }

    /// The known queues that may have a consumer.
    pub(super) fn work_queues(&self) -> BTreeSet<String> {
        let is_work =
            |it: &&QueueDetails| home_of(&it.name).is_none() && delay_target(it).is_none();
        let listed = self.listed.values().filter(is_work).map(|it| &it.name);
        listed.chain(&self.named).cloned().collect()
    }

    /// The queues that are bound now. `None` if they are unknown, which becomes a gap.
    pub(super) async fn routes(
        &mut self,
        address: &Address,
        coverage: &mut Coverage<'_>,
    ) -> Option<BTreeSet<String>> {
        let Address { exchange, routing_key, headers } = address;
        if exchange.is_empty() {
            return Some([routing_key.clone()].into());
        }
        let why = match &self.management {
            Err(why) => why.clone(),
            Ok(api) => match api.routes_of(exchange, routing_key, headers).await {
                Ok(queues) => return Some(queues),
                Err(error) if error.kind() == ErrorKind::Unsupported => error.to_string(),
                Err(error) => {
                    self.management = Err(error.to_string());
                    error.to_string()
                }
            },
        };
        coverage.gap(format!("the queues that are bound to {exchange} are unknown: {why}"));
        None
    }

    pub(super) async fn depth(&mut self, queue: &str, coverage: &mut Coverage<'_>) -> Depth {
        let details = self.listed.get(queue).cloned();
        let delays = self.listed.values().filter(|it| delay_target(it) == Some(queue));
        let delays = Vec::from_iter(delays.map(|it| it.name.clone()));
        let mut retrying = details.as_ref().map(|_| 0);
        for delay in delays {
            let waiting = self.inspect(&delay, coverage).await;
            retrying = retrying.zip(waiting).map(|(sum, (ready, _))| sum + ready);
        }
        let (ready, consumers) = self.inspect(queue, coverage).await.unzip();
        Depth {
            ready,
            consumers,
            retrying,
            unacknowledged: details.as_ref().and_then(|it| it.messages_unacknowledged),
            is_ordered: details.as_ref().is_some_and(has_single_active_consumer),
            is_stream: details.is_some_and(|it| it.kind == "stream"),
        }
    }

    /// The current numbers of ready messages and consumers. A missing queue has none.
    pub(super) async fn inspect(
        &mut self,
        queue: &str,
        coverage: &mut Coverage<'_>,
    ) -> Option<(u64, u64)> {
        // The broker logs an error for a missing queue, and refuses an exclusive one.
        match self.listed.get(queue) {
            None if self.management.is_ok() => return Some((0, 0)),
            Some(details) if details.exclusive => return None,
            _ => {}
        }
        let why = match timeout(INSPECT_TIMEOUT, self.mq.as_ref()?.inspect_queue(queue)).await {
            Ok(Ok(info)) => {
                return Some(info.map_or((0, 0), |it| (it.messages, it.consumers.into())));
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
    pub(super) fn is_empty(&self) -> bool {
        [self.ready, self.unacknowledged, self.retrying] == [Some(0); 3]
    }

    pub(super) fn facts(&self) -> Vec<String> {
        let positive = |count: Option<u64>| count.filter(|count| *count > 0);
        let holder = if self.is_ordered { "its ordered consumer" } else { "a consumer" };
        let facts = [
            self.ready.map(|it| format!("{} ready", counted(it, "message"))),
            positive(self.unacknowledged).map(|it| format!("{it} held by {holder}")),
            positive(self.retrying).map(|it| format!("{it} waiting for a retry")),
            self.consumers.filter(|it| *it == 0).map(|_| "no consumer".to_owned()),
        ];
        let facts = Vec::from_iter(facts.into_iter().flatten());
        if facts.is_empty() { facts } else { vec![format!("the queue has {}", facts.join(", "))] }
    }
}
