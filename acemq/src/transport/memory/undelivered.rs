//! Dead letters in transit, including those retained until delivered.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    death::{self, Reason},
    state::{QueueName, State},
};
use crate::transport::Outgoing;

/// After how long RabbitMQ sends a dead letter again that has not arrived.
const AGAIN: Duration = Duration::from_mins(3);

/// A dead letter of a queue that keeps them until they have arrived.
pub(super) struct Undelivered {
    pub(super) letter: Arc<Outgoing>,
    reason: Reason,
    /// The queues that refused it; none if no queue was bound for it.
    refused: Vec<QueueName>,
    /// When it is sent again.
    pub(super) again: Instant,
}

impl State {
    /// What a queue does with a message that it gives up.
    pub(super) fn bury(&mut self, name: &str, message: &Outgoing, reason: Reason) {
        let Some(rules) = self.queues.get(name).map(|queue| &queue.rules) else { return };
        let Some(exchange) = rules.dead_letter_exchange.as_deref() else { return };
        let target = (exchange, rules.dead_letter_routing_key.as_deref());
        let now = self.clock.now();
        let letter = Arc::new(death::dead_letter(message, name, reason, target, now));
        self.send_letter(name, letter, reason, &[]);
    }

    /// Sends again what has not arrived, as far as it is time.
    pub(super) fn send_undelivered(&mut self, name: &str, now: Instant) {
        while let Some(queue) = self.queues.get_mut(name)
            && queue.undelivered.first().is_some_and(|first| first.again <= now)
        {
            let Undelivered { letter, reason, refused, .. } = queue.undelivered.remove(0);
            self.send_letter(name, letter, reason, &refused);
        }
    }

    /// Sends a dead letter of a queue to those that refused it before, or else to where it is routed.
    fn send_letter(
        &mut self,
        name: &str,
        letter: Arc<Outgoing>,
        reason: Reason,
        refused: &[QueueName],
    ) {
        let routed = self.route(&letter, &["CC"]);
        let queues = if refused.is_empty() { &*routed } else { refused };
        let mut refused = Vec::new();
        for queue in queues {
            let goes_there = reason == Reason::Rejected || !death::goes_round(&letter, queue);
            if goes_there && !self.enqueue(queue, letter.clone()) {
                refused.push(queue.clone());
            }
        }
        if (queues.is_empty() || !refused.is_empty())
            && let Some(queue) = self.queues.get_mut(name).filter(|queue| queue.rules.at_least_once)
        {
            let again = Instant::now() + AGAIN;
            queue.undelivered.push(Undelivered { letter, reason, refused, again });
            queue.note_length();
            self.note_deadline(name);
        }
    }
}
