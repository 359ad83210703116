//! Samples the ready messages of the queues that a client consumes.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::{
    connection::{Client, Inner},
    error::{ErrorKind, Result},
    runtime::{Backoff, Consuming},
    telemetry::{BacklogGauges, SAMPLE_INTERVAL},
    transport::LinkState,
};

/// The longest delay after failed samples, each of which the broker may log.
const MAX_BACKOFF: Duration = Duration::from_hours(1);

/// Samples one queue at a time, until the client is dropped or a sample costs it the connection.
pub(super) async fn sample(client: Weak<Inner>) {
    let mut gauges = BacklogGauges::default();
    let mut samplers = HashMap::<Arc<str>, Sampler>::new();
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
                Ok(backlog) => backlogs.push((queue, backlog)),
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

/// Samples one queue.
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
    /// The number of ready messages, or `None` if it is unknown. Fails if the broker has closed the
    /// connection at a channel limit.
    async fn sample(
        &mut self,
        client: &Client,
        queue: &str,
        consuming: Consuming,
    ) -> Result<Option<u64>> {
        self.retry.take_if(|retry| retry.consuming != consuming);
        if self.retry.as_ref().is_some_and(|retry| Instant::now() < retry.at) {
            return Ok(None);
        }
        let Some(link) = client.0.consuming.current() else { return Ok(None) };
        let may_ask = match consuming {
            Consuming::Recovering => false,
            Consuming::Suspended => !may_expire(client, queue),
            Consuming::Subscribed => true,
        };
        if !may_ask {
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
        let Some(counts) = answer else {
            self.back_off(consuming);
            return Ok(None);
        };
        self.retry = None;
        // A quorum queue without a responsive leader reports two zeros, and a stream no consumers.
        let is_known =
            counts.consumers > 0 || consuming == Consuming::Suspended && counts.messages > 0;
        Ok(is_known.then_some(counts.messages))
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
