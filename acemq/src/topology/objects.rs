//! Expanding a topology into broker objects.

use std::{
    collections::{HashMap, HashSet},
    hash::Hash,
};

use super::{
    DEAD_LETTER_EXCHANGE, DeadLetterType, Exchange, NO_DELIVERY_LIMIT, Queue, RETRY_EXCHANGE,
    Topology, dead_letter_queue,
    existing::{accept_auxiliary, finds_auxiliary, has_fallback},
    parking_queue,
    refusals::survives_refusal,
};
use crate::{
    error::{Error, ErrorKind, Result},
    retry::DelayQueue,
    transport::{
        BindTarget, BindingSpec, Declaration, DeclarationError, ExchangeSpec, Link, QueueSpec,
        check_exchange_name, check_queue_name,
    },
};

/// Exchanges, queues and bindings, each once, in the order in which they are declared.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Objects {
    pub(super) exchanges: Vec<ExchangeSpec>,
    pub(super) queues: Vec<QueueSpec>,
    pub(super) bindings: Vec<BindingSpec>,
}

impl Objects {
    /// A topology's objects, including the auxiliary ones of its queues.
    pub(super) fn of(topology: &Topology) -> Result<Self> {
        let mut objects = Self::default();
        objects.exchanges.extend(topology.exchanges.iter().map(|exchange| exchange.0.clone()));
        for queue in &topology.queues {
            let (before, after) = Self::auxiliary(queue)?;
            objects.append(before);
            objects.queues.push(with_dead_letters(queue));
            objects.append(after);
        }
        objects.bindings.extend(topology.bindings.iter().cloned());
        objects.remove_duplicates();
        Ok(objects)
    }

    /// A queue's auxiliary objects: those to declare before it, and those to declare after it.
    pub(super) fn auxiliary(queue: &Queue) -> Result<(Self, Self)> {
        let mut before = Self::default();
        let mut after = Self::default();
        let name = &*queue.spec.name;
        let refuse = |why: &str| {
            let text = format!("cannot declare queue \"{name}\": {why}");
            Err(Error::new(ErrorKind::Config, text).with_queue(name))
        };
        let is_nameless = name.is_empty();
        if queue.dead_letters {
            if is_nameless {
                return refuse("`dead_letters()` requires a named queue");
            }
            if queue.spec.arguments.contains_key("x-dead-letter-exchange") {
                return refuse(
                    "it has both `dead_letters()` and a dead-letter exchange of its own; choose one",
                );
            }
            before = Self::dead_letter_queues(name, queue.dead_letter_type);
        }
        if let Some(policy) = &queue.retries {
            if is_nameless {
                return refuse("`retries()` requires a named queue");
            }
            policy.check()?;
            after = Self::delay_queues(name, &policy.delay_queues(name));
        }
        Ok((before, after))
    }

    /// A queue's dead-letter and parking queues, with their exchange and bindings.
    pub(super) fn dead_letter_queues(queue: &str, queue_type: DeadLetterType) -> Self {
        let mut objects = Self::default();
        objects.exchanges.push(Exchange::direct(DEAD_LETTER_EXCHANGE).0);
        for name in [dead_letter_queue(queue), parking_queue(queue)] {
            objects.bindings.push(binding(&name, DEAD_LETTER_EXCHANGE, &name));
            let queue = match queue_type {
                DeadLetterType::Classic => Queue::new(name).classic(),
                DeadLetterType::Quorum => Queue::new(name).delivery_limit(NO_DELIVERY_LIMIT),
                DeadLetterType::Untyped => Queue::new(name).untyped(),
            };
            objects.queues.push(queue.spec);
        }
        objects
    }

    /// A queue's delay queues, with the exchange and binding that lead back to it.
    pub(super) fn delay_queues(queue: &str, delay_queues: &[DelayQueue]) -> Self {
        let mut objects = Self::default();
        objects.exchanges.push(Exchange::direct(RETRY_EXCHANGE).0);
        for delay_queue in delay_queues {
            let waiting = Queue::waiting(
                &delay_queue.name,
                delay_queue.wait,
                (RETRY_EXCHANGE, queue),
                delay_queue.is_quorum,
            );
            objects.queues.push(waiting.spec);
            objects.bindings.push(binding(queue, RETRY_EXCHANGE, queue));
        }
        objects.remove_duplicates();
        objects
    }

    /// Refuses names that are too long, before anything is declared.
    pub(super) fn check_lengths(&self) -> Result<()> {
        self.exchanges
            .iter()
            .try_for_each(|exchange| check_exchange_name("declare", &exchange.name))?;
        self.queues.iter().try_for_each(|queue| check_queue_name("declare", &queue.name))
    }

    /// Declares auxiliary objects. A queue whose node is down is skipped, or that node would stop the
    /// consumers of a healthy quorum queue.
    pub(super) async fn declare(&self, link: &dyn Link) -> Result<()> {
        let exchanges = self.exchanges.iter().map(Declaration::Exchange);
        let queues = self.queues.iter().map(Declaration::Queue);
        let bindings = self.bindings.iter().map(Declaration::Binding);
        let mut rest: Vec<_> = exchanges.chain(queues).chain(bindings).collect();
        skip_existing(link, &mut rest, |queue| !survives_refusal(link, &queue.name)).await?;
        while let Err(DeclarationError { position, error }) = link.declare_all(&rest).await {
            let Declaration::Queue(queue) = rest[position] else { return Err(error) };
            rest.drain(..=position);
            match accept_auxiliary(link, queue, error).await {
                // The others are likely to differ too, and the broker would log each refusal.
                Ok(()) => {
                    skip_existing(link, &mut rest, |_| true).await?;
                    continue;
                }
                // Permissions or a queue limit may allow only the classic queue that exists.
                Err(error)
                    if matches!(error.kind(), ErrorKind::Refused | ErrorKind::LimitReached)
                        && has_fallback(link, &queue.name).await => {}
                Err(error) if error.queue_is_down() => tracing::warn!(
                    queue = %queue.name, %error,
                    "a dead-letter, parking or delay queue is down; failed messages stay in their \
                     source queue until it recovers"
                ),
                Err(error) => return Err(error),
            }
            rest.retain(|declaration| match declaration {
                Declaration::Binding(binding) => !binding.target.is_queue(&queue.name),
                Declaration::Exchange(_) | Declaration::Queue(_) => true,
            });
        }
        Ok(())
    }

    pub(super) fn append(&mut self, others: Self) {
        self.exchanges.extend(others.exchanges);
        self.queues.extend(others.queues);
        self.bindings.extend(others.bindings);
    }

    fn remove_duplicates(&mut self) {
        fn remove<T>(items: &mut Vec<T>, duplicates: Vec<bool>) {
            let mut duplicates = duplicates.into_iter();
            items.retain(|_| duplicates.next() == Some(false));
        }
        let exchanges = duplicates(&self.exchanges, |exchange| &exchange.name);
        let queues = duplicates(&self.queues, |queue| &queue.name);
        let bindings = duplicates(&self.bindings, binding_key);
        remove(&mut self.exchanges, exchanges);
        remove(&mut self.queues, queues);
        remove(&mut self.bindings, bindings);
    }
}

/// Removes the declarations of the `selected` queues that a lookup finds.
async fn skip_existing(
    link: &dyn Link,
    declarations: &mut Vec<Declaration<'_>>,
    selected: impl Fn(&QueueSpec) -> bool,
) -> Result<()> {
    for declaration in std::mem::take(declarations) {
        match declaration {
            Declaration::Queue(queue)
                if selected(queue) && finds_auxiliary(link, queue).await? => {}
            _ => declarations.push(declaration),
        }
    }
    Ok(())
}

impl Topology {
    /// The names of the listed queues. Its other queues are auxiliary: dead-letter, parking and
    /// delay queues.
    pub(super) fn listed_queues(&self) -> HashSet<&str> {
        self.queues.iter().map(|queue| &*queue.spec.name).collect()
    }
}

/// For each item, whether it equals an earlier one. Arguments cannot be hashed, so this compares
/// the items that share a `key`.
pub(super) fn duplicates<'a, T: PartialEq, K: Eq + Hash>(
    items: &'a [T],
    key: impl Fn(&'a T) -> K,
) -> Vec<bool> {
    let mut seen = HashMap::<K, Vec<&T>>::with_capacity(items.len());
    let is_duplicate = |item| {
        let similar = seen.entry(key(item)).or_default();
        let is_duplicate = similar.contains(&item);
        if !is_duplicate {
            similar.push(item);
        }
        is_duplicate
    };
    items.iter().map(is_duplicate).collect()
}

/// The parts of a binding that can be hashed.
pub(super) fn binding_key(binding: &BindingSpec) -> [&str; 3] {
    [binding.target.name(), &binding.exchange, &binding.routing_key]
}

/// The queue's declaration. With `dead_letters`, the broker dead-letters to its `.dlq` too.
pub(super) fn with_dead_letters(queue: &Queue) -> QueueSpec {
    let mut spec = queue.spec.clone();
    if queue.dead_letters {
        let target = dead_letter_queue(&spec.name);
        spec.arguments.insert("x-dead-letter-exchange".to_owned(), DEAD_LETTER_EXCHANGE.into());
        spec.arguments.insert("x-dead-letter-routing-key".to_owned(), target.into());
    }
    spec
}

pub(super) fn binding(queue: &str, exchange: &str, routing_key: &str) -> BindingSpec {
    BindingSpec::new(BindTarget::Queue(queue.to_owned()), exchange, routing_key)
}
