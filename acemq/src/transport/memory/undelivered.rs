//! Dead letters in transit, including those retained until delivered.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    death::{self, Reason},
    state::{QueueName, State},
};
use crate::transport::Outgoing;

/// RabbitMQ's interval for resending an unconfirmed dead letter.
const RESEND_AFTER: Duration = Duration::from_mins(3);

/// An at-least-once dead letter that a target has not accepted yet.
pub(super) struct Undelivered {
    pub(super) letter: Arc<Outgoing>,
    reason: Reason,
    /// The queues that refused it; none if no queue was bound for it.
    refused: Vec<QueueName>,
    pub(super) resend_at: Instant,
}

impl State {
    /// Dead-letters a message, or drops it if the queue has no dead-letter exchange.
    pub(super) fn route_dead_letter(&mut self, name: &str, message: &Outgoing, reason: Reason) {
        let Some(rules) = self.queues.get(name).map(|queue| &queue.rules) else { return };
        let Some(exchange) = rules.dead_letter_exchange.as_deref() else { return };
        let target = (exchange, rules.dead_letter_routing_key.as_deref());
        let now = self.clock.now();
        let letter = Arc::new(death::dead_letter(message, name, reason, target, now));
        self.send_letter(name, letter, reason, &[]);
    }

    /// Resends the dead letters that are due.
    pub(super) fn send_undelivered(&mut self, name: &str, now: Instant) {
        while let Some(queue) = self.queues.get_mut(name)
            && queue.undelivered.first().is_some_and(|first| first.resend_at <= now)
        {
            let Undelivered { letter, reason, refused, .. } = queue.undelivered.remove(0);
            self.send_letter(name, letter, reason, &refused);
        }
    }

    /// Sends a dead letter to the queues that rejected it, or routes it if there are none.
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
            let goes_there =
                reason == Reason::Rejected || !death::is_dead_letter_cycle(&letter, queue);
            if goes_there && !self.enqueue(queue, letter.clone()) {
                refused.push(queue.clone());
            }
        }
        if (queues.is_empty() || !refused.is_empty())
            && let Some(queue) = self.queues.get_mut(name).filter(|queue| queue.rules.at_least_once)
        {
            let resend_at = Instant::now() + RESEND_AFTER;
            queue.undelivered.push(Undelivered { letter, reason, refused, resend_at });
            queue.update_overflow();
            self.schedule_deadline(name);
        }
    }
}
