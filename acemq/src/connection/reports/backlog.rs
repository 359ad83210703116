//! Samples the messages that wait for the queues that a client consumes.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::{
    connection::{Client, Inner},
    error::{ErrorKind, Result},
    runtime::{Backoff, Consuming},
    telemetry::{Backlog, BacklogGauges, SAMPLE_INTERVAL},
    transport::{LinkState, Lookup, QueueInfo},
};

/// The longest delay after failed samples, each of which the broker may log.
const MAX_BACKOFF: Duration = Duration::from_hours(1);

/// How often a client looks for delayed messages that another process has left.
const SEARCH_INTERVAL: Duration = Duration::from_hours(1);

/// Samples one queue at a time, until the client is dropped or a sample costs it the connection.
pub(super) async fn sample(client: Weak<Inner>) {
    let mut gauges = BacklogGauges::default();
    let mut samplers = HashMap::<Arc<str>, QueueSampler>::new();
    let upgrade = || client.upgrade().map(Client);
    loop {
        sleep(SAMPLE_INTERVAL).await;
        let Some(queues) = upgrade().as_ref().map(consumed_queues) else { return };
        samplers.retain(|queue, _| queues.contains_key(queue));
        let mut backlogs = Vec::new();
        for (queue, consuming) in queues {
            let Some(client) = upgrade() else { return };
            let sampler = samplers.entry(Arc::clone(&queue)).or_default();
            match sampler.sample(&client, &queue, consuming).await {
                Ok(backlog) => backlogs.push(backlog),
                Err(error) => {
                    // The broker may close the connection for each further attempt.
                    tracing::warn!(
                        %error,
                        "stopped sampling `acemq.consume.backlog`, which needs a spare channel; \
                         raise the channel limit and restart the service"
                    );
                    return;
                }
            }
        }
        let Some(client) = upgrade() else { return };
        gauges.set(client.meters(), backlogs);
    }
}

fn consumed_queues(client: &Client) -> HashMap<Arc<str>, Consuming> {
    let mut queues = HashMap::new();
    for (queue, consuming) in client.components().iter().filter_map(|component| component.queue()) {
        let closest = queues.entry(queue).or_insert(consuming);
        *closest = consuming.max(*closest);
    }
    queues
}

/// Samples a consumed queue and its delay queues.
#[derive(Default)]
struct QueueSampler {
    ready: Sampler,
    /// `None` for a delay queue that was empty at its last sample.
    delayed: BTreeMap<String, Option<Sampler>>,
    last_search: Option<Instant>,
}

impl QueueSampler {
    /// Fails if the broker has closed the connection at a channel limit.
    async fn sample(
        &mut self,
        client: &Client,
        queue: &Arc<str>,
        consuming: Consuming,
    ) -> Result<Backlog> {
        let counts = match consuming {
            Consuming::Suspended if may_expire(client, queue) => None,
            _ => self.ready.sample(client, queue, consuming).await?,
        };
        let mut filled = client.meters().of_queue(queue).take_used(queue);
        if counts.is_some() && self.last_search.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL) {
            self.last_search = Some(Instant::now());
            filled.extend(find_delay_queues(client, queue).await);
        }
        for name in filled {
            self.delayed.entry(name).or_default().get_or_insert_default();
        }
        let mut delayed = Vec::new();
        for (name, sampler) in &mut self.delayed {
            let count = match sampler {
                Some(sampler) => {
                    sampler.sample(client, name, consuming).await?.map(|it| it.messages)
                }
                None => Some(0),
            };
            sampler.take_if(|_| count == Some(0));
            delayed.push((name.clone(), count));
        }
        // A quorum queue without a responsive leader reports two zeros, and a stream no consumers.
        let is_known = |counts: &QueueInfo| {
            counts.consumers > 0 || consuming == Consuming::Suspended && counts.messages > 0
        };
        Ok(Backlog {
            queue: Arc::clone(queue),
            ready: counts.filter(is_known).map(|counts| counts.messages),
            unsettled: client.0.consuming.current().map_or(0, |link| link.unsettled(queue) as u64),
            delayed,
        })
    }
}

/// The delay queues that exist, by lookups, which the broker does not log as errors. If those are
/// unavailable, only the retry policy's own.
async fn find_delay_queues(client: &Client, queue: &str) -> Vec<String> {
    let policy = client.components().iter().find_map(|component| {
        component
            .queue()
            .filter(|(name, _)| **name == *queue)
            .and_then(|_| component.retry_policy())
            .cloned()
    });
    let mut found = Vec::new();
    let (Some(policy), Some(link)) = (policy, client.0.consuming.current()) else { return found };
    for delay_queue in policy.queues_for_requests(queue, true) {
        match link.look_up_queue(&delay_queue.name).await {
            Ok(Lookup::Found(_)) => found.push(delay_queue.name),
            Ok(Lookup::Missing) => {}
            Ok(Lookup::Unavailable) | Err(_) => {
                found.extend(policy.delay_queues(queue).into_iter().map(|own| own.name));
                break;
            }
        }
    }
    found
}

/// Inspects one queue.
#[derive(Default)]
struct Sampler {
    /// Set while samples fail.
    retry: Option<Retry>,
}

struct Retry {
    at: Instant,
    backoff: Backoff,
    /// A change of this state ends the wait.
    consuming: Consuming,
}

impl Sampler {
    /// `None` if the counts are unknown.
    async fn sample(
        &mut self,
        client: &Client,
        queue: &str,
        consuming: Consuming,
    ) -> Result<Option<QueueInfo>> {
        self.retry.take_if(|retry| retry.consuming != consuming);
        if self.retry.as_ref().is_some_and(|retry| Instant::now() < retry.at) {
            return Ok(None);
        }
        let Some(link) = client.0.consuming.current() else { return Ok(None) };
        if consuming == Consuming::Recovering {
            return Ok(None);
        }
        // Not on the subscription's channel, which a refusal would close.
        let answer = link.inspect_queue(queue).await;
        let has_ended = matches!(*link.state().borrow(), LinkState::Ended(_));
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) if error.kind() == ErrorKind::LimitReached && has_ended => {
                return Err(error);
            }
            Err(error) => {
                tracing::debug!(queue, %error, "cannot sample the backlog");
                None
            }
        };
        match answer {
            Some(_) => self.retry = None,
            None => self.back_off(consuming),
        }
        Ok(answer)
    }

    fn back_off(&mut self, consuming: Consuming) {
        let mut backoff = match self.retry.take() {
            Some(retry) => retry.backoff,
            None => Backoff::new(SAMPLE_INTERVAL, MAX_BACKOFF),
        };
        self.retry = Some(Retry { at: Instant::now() + backoff.next_delay(), backoff, consuming });
    }
}

/// A passive declare counts as a use of a classic queue. AMQP does not reveal a queue's expiry,
/// so only this client's own declaration can rule one out.
fn may_expire(client: &Client, queue: &str) -> bool {
    let declared = client.recorded_topology().declared(queue);
    declared.is_none_or(|declared| declared.arguments.contains_key("x-expires"))
}
