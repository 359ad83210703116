//! The state of a message in each of its queues: what keys and dead letters prove, and what follows
//! from a pipeline's progress, a saga's use of it, or the queue.

use std::{collections::BTreeSet, ptr, time::SystemTime};

use acemq::topology::names::home_of;

use super::{
    broker::is_part_of,
    delivery::{self, Evidence, Inbox},
    letters::{Letters, letter_queues},
    message::Message,
    state::State,
    story::{Place, Remedy, Step, Tone},
    tracer::Tracer,
};

impl Tracer<'_> {
    /// `all` are the messages of the story.
    pub(super) async fn queue_steps(
        &mut self,
        message: &Message<'_>,
        all: &[Message<'_>],
        letters: &mut Letters,
    ) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut copies = Vec::new();
        for step in self.steps_along_route(message, all, letters).await {
            match step.place.as_queue().and_then(|queue| self.broker.copied_from(queue)) {
                Some(subscription) => copies.push((subscription.to_owned(), step)),
                None => steps.push(step),
            }
        }
        for (subscription, _) in &copies {
            // A copy proves that the message reached the subscription, but not where it is now.
            if !steps.iter().any(|step| is_in(step, subscription)) {
                steps.push(self.unproven(message, all, subscription, false, letters).await);
            }
        }
        steps.extend(copies.into_iter().map(|(subscription, step)| of_copy(step, &subscription)));
        steps
    }

    async fn steps_along_route(
        &mut self,
        message: &Message<'_>,
        all: &[Message<'_>],
        letters: &mut Letters,
    ) -> Vec<Step> {
        let mut proven = self.proven(message);
        if !message.is_published() {
            return proven;
        }
        let stops = Vec::from_iter(message.routes.iter().map(|routes| &routes.queues));
        let handed_on = steps_until_hop(message, all);
        // A route can visit a queue twice, and a key proves only the first visit.
        let first_visit =
            |step| stops.iter().position(|queues| queues.iter().any(|queue| is_in(step, queue)));
        let reached = proven.iter().filter_map(first_visit).max();
        let current = handed_on.or(reached).unwrap_or_default();
        let mut steps = Vec::new();
        for (index, queues) in stops.into_iter().enumerate().take(handed_on.unwrap_or(usize::MAX)) {
            let first = steps.len();
            for queue in queues {
                let count = steps.len();
                steps.extend(proven.extract_if(.., |step| is_in(step, queue)));
                if steps.len() > count {
                    continue;
                }
                steps.push(if index < current && queues.len() == 1 {
                    Step::new(State::Handled, Tone::Good, Place::queue(queue))
                        .detail("the run has reached a later step")
                } else {
                    self.unproven(message, all, queue, index > current, letters).await
                });
            }
            steps[first..].sort_by_key(|step| (step.at.is_none(), step.at));
            if index >= current && steps[first..].iter().any(Step::is_held_up) {
                break;
            }
        }
        // These were reached through a binding that is gone or unknown.
        steps.extend(proven);
        steps
    }

    /// What its keys and dead letters prove, in time order.
    fn proven(&self, message: &Message<'_>) -> Vec<Step> {
        // A pipeline can change both names on the way.
        let routing_key = message.destination().filter(|_| message.passed.is_none());
        let names = message.message_type.as_deref().zip(routing_key.map(|(_, key)| key));
        let keys =
            message.keys.iter().filter_map(|(queue, key)| delivery::with_key(queue, key, names));
        let letters = message.letters.iter().map(|letter| letter.step(self.sources));
        let mut steps = Vec::from_iter(letters.chain(keys));
        steps.sort_by_key(|step| step.at);
        steps
    }

    /// The state in a queue that has neither its key nor its dead letter.
    async fn unproven(
        &mut self,
        message: &Message<'_>,
        all: &[Message<'_>],
        queue: &str,
        is_ahead: bool,
        letters: &mut Letters,
    ) -> Step {
        let mut evidence = self.evidence(queue, letters).await;
        if is_ahead && matches!(evidence.inbox, Inbox::ById(_)) {
            evidence.inbox = Inbox::Ahead;
        }
        let age = message.sent_at().and_then(|at| at.elapsed().ok()).unwrap_or_default();
        let ordering_key = message.ordering_key.as_deref();
        let step = delivery::without_key(age, ordering_key, &evidence);
        let busy = evidence.busy(ordering_key);
        let unconsumed = busy.iter().find(|depth| depth.needs_consumer());
        if step.state == State::Unknown
            && unconsumed.is_none()
            && let Some(at) = self.used_as_reply(message, all)
        {
            let step = Step::new(State::Handled, Tone::Good, Place::queue(queue));
            return step.at(Some(at)).detail("its saga has used it");
        }
        if evidence.queue.is_missing {
            let advice = "pass the broker URL that the service uses";
            self.coverage.gap(format!("this virtual host has no queue {queue}; {advice}"));
        }
        let held = busy.iter().find(|depth| depth.is_ordered && depth.unacknowledged > Some(0));
        let (advice, name) = match (unconsumed, held) {
            // A consumer does not help a message that may be a dead letter.
            (Some(depth), _) if evidence.unread.is_empty() => {
                (format!("start a consumer of {queue}"), &depth.queue)
            }
            (_, Some(depth)) if step.tone == Tone::Pending => {
                let report = "its consumer's health report names the failing key and its error";
                (format!("if {} does not advance, {report}", depth.queue), &depth.queue)
            }
            _ => return step,
        };
        step.fix(advice, self.sources.on_broker("doctor", &[], name))
    }

    /// When a saga used the message as a reply. That is known only if it has one queue, and no other
    /// message can have been the reply.
    fn used_as_reply(&self, message: &Message<'_>, all: &[Message<'_>]) -> Option<SystemTime> {
        let saga =
            self.sagas.iter().find(|saga| message.correlation_id.as_ref() == Some(&saga.key))?;
        let related = all.iter().filter(|other| other.correlation_id == message.correlation_id);
        let answered_step = |reply: &Message<'_>| {
            let cause = reply.causation_id.as_deref()?;
            related.clone().find(|command| command.has_id(cause))?.saga_step.as_deref()
        };
        let step = answered_step(message)?;
        let at = saga.answered_at(step)?;
        let mut replies = related
            .clone()
            .filter(|other| answered_step(other) == Some(step) && other.at <= Some(at));
        let is_only = ptr::addr_eq(replies.next()?, message) && replies.next().is_none();
        let [routes] = &*message.routes else { return None };
        (is_only && routes.queues.len() == 1 && routes.doubts.is_empty()).then_some(at)
    }

    async fn evidence(&mut self, queue: &str, letters: &mut Letters) -> Evidence {
        if let Some(known) = self.evidence.get(queue) {
            return known.clone();
        }
        let mut unread = BTreeSet::new();
        let mut depths = Vec::new();
        for home in self.broker.with_partitions(queue, &mut self.coverage).await {
            for name in letter_queues(&home) {
                if self.may_hide_letters(&name, letters).await {
                    unread.insert(name);
                }
            }
            depths.push(self.broker.depth(home, &mut self.coverage).await);
        }
        let evidence = Evidence {
            inbox: self.inbox_of(queue).await,
            queue: depths.remove(0),
            partitions: depths,
            unread: unread.into_iter().collect(),
        };
        self.evidence.insert(queue.to_owned(), evidence.clone());
        evidence
    }

    async fn may_hide_letters(&mut self, queue: &str, letters: &mut Letters) -> bool {
        if letters.read.contains(queue) || letters.unread.contains(queue) {
            return letters.unread.contains(queue);
        }
        let counts = self.broker.inspect(queue, &mut self.coverage).await;
        if counts.is_some_and(|counts| counts.ready > 0) {
            let remedy = match self.broker.named().next() {
                Some(_) => Remedy::Queue(home_of(queue).unwrap_or(queue).to_owned()),
                None => Remedy::Repeat,
            };
            letters.gap_with(Some(queue), "not read".to_owned(), remedy);
            letters.unread.insert(queue.to_owned());
        }
        counts.is_none_or(|counts| counts.ready > 0)
    }
}

/// A step in a failures queue is about the copy, and says nothing of the message's own handling.
fn of_copy(mut step: Step, subscription: &str) -> Step {
    if step.state == State::Handled {
        step.state = State::FailureHandled;
    }
    step.detail(format!("a copy for `on_dead_letter`, made when it failed in {subscription}"))
}

/// After how many steps a pipeline run continued as another message of the story.
fn steps_until_hop(message: &Message<'_>, all: &[Message<'_>]) -> Option<usize> {
    let follow_ups =
        all.iter().filter(|other| other.causation_id == message.id && other.id != message.id);
    let distances = follow_ups.filter_map(|hop| hop.passed?.checked_sub(message.passed?));
    distances.filter(|distance| *distance > 0).min()
}

/// Whether a step is in the queue or one of its partitions.
fn is_in(step: &Step, queue: &str) -> bool {
    step.place.as_queue().is_some_and(|name| is_part_of(name, queue))
}
