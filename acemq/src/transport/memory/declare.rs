//! Declaring, binding, inspecting and deleting exchanges and queues.

use std::sync::Arc;

use super::{
    arguments,
    exchange::MemoryExchange,
    queue::MemoryQueue,
    state::{Id, State},
};
use crate::{
    error::{Conflict, Error, ErrorKind, Result},
    transport::{
        BindTarget, BindingSpec, ConsumeEnd, ExchangeSpec, ExchangeType, QueueInfo, QueueSpec,
    },
};

impl State {
    pub(super) fn declare_exchange(&mut self, spec: &ExchangeSpec) -> Result<()> {
        let fail = |kind, why: &str| Err(exchange_error(kind, "declare", &spec.name, why));
        if spec.name.is_empty() {
            return fail(ErrorKind::Refused, "the default exchange cannot be declared");
        }
        if let ExchangeType::Custom(kind) = spec.kind {
            let why = format!("the in-memory broker has no plugin for {kind:?}; use RabbitMQ");
            return fail(ErrorKind::Unsupported, &why);
        }
        let alternate = match arguments::of_exchange(&spec.arguments) {
            Ok(alternate) => alternate,
            // RabbitMQ validates the argument only for a new exchange, and otherwise compares it.
            Err((ErrorKind::Config, _)) if self.exchanges.contains_key(&spec.name) => {
                spec.arguments.get(arguments::ALTERNATE).map(|value| format!("{value:?}"))
            }
            Err((kind, why)) => return fail(kind, &why),
        };
        let Some(existing) = self.exchanges.get(&spec.name) else {
            if spec.name.starts_with("amq.") {
                return fail(ErrorKind::Refused, "the prefix amq. is reserved for the broker");
            }
            self.exchanges.insert(spec.name.clone(), MemoryExchange::new(spec, alternate));
            return Ok(());
        };
        let display = |value: bool| value.to_string();
        let differs = [
            ("type", spec.kind.as_str().to_owned(), existing.kind.as_str().to_owned()),
            ("durable", display(spec.durable), display(existing.durable)),
            ("auto_delete", display(spec.auto_delete), display(existing.auto_delete)),
            ("internal", display(spec.internal), display(existing.internal)),
            (arguments::ALTERNATE, name_or_none(&alternate), name_or_none(&existing.alternate)),
        ];
        match differs.into_iter().find(|(_, declared, existing)| declared != existing) {
            None => Ok(()),
            Some((argument, declared, existing)) => {
                let why = conflict_text(argument, &declared, &existing);
                Err(exchange_error(ErrorKind::Conflict, "declare", &spec.name, &why)
                    .with_conflict(Conflict::new(argument, declared, existing)))
            }
        }
    }

    pub(super) fn declare_queue(&mut self, link: Id, spec: &QueueSpec) -> Result<QueueInfo> {
        let name = if spec.name.is_empty() {
            format!("amq.gen-{}", uuid::Uuid::new_v4().simple())
        } else {
            spec.name.clone()
        };
        let fail = |kind, why: &str| Err(queue_error(kind, "declare", &name, why));
        // RabbitMQ compares an existing queue's arguments before it validates them.
        if self.queues.contains_key(name.as_str()) {
            let existing = self.queue_for(link, &name, "declare")?;
            if existing.owner.is_some() != spec.exclusive {
                return fail(ErrorKind::Refused, "exclusive differs from its first declaration");
            }
            if let Some(conflict) = arguments::conflict(spec, existing) {
                let Conflict { argument, declared, existing } = &conflict;
                let why = conflict_text(argument, declared, existing);
                return Err(queue_error(ErrorKind::Conflict, "declare", &name, &why)
                    .with_conflict(conflict));
            }
        }
        let rules = match arguments::of_queue(&spec.arguments) {
            Ok(rules) => rules,
            Err((kind, why)) => return fail(kind, &why),
        };
        if rules.quorum && (!spec.durable || spec.exclusive || spec.auto_delete) {
            let why = "a quorum queue must be durable, and neither exclusive nor auto-delete";
            return fail(ErrorKind::Config, why);
        }
        if self.queues.contains_key(name.as_str()) {
            return Ok(self.queue_for(link, &name, "declare")?.inspect());
        }
        if spec.name.starts_with("amq.") {
            return fail(ErrorKind::Refused, "the prefix amq. is reserved for the broker");
        }
        let name: Arc<str> = name.into();
        let owner = spec.exclusive.then_some(link);
        let queue = MemoryQueue::new(self.next_id(), name.clone(), owner, spec, rules);
        let info = queue.info();
        self.queues.insert(name.clone(), queue);
        self.schedule_deadline(&name);
        Ok(info)
    }

    pub(super) fn bind(&mut self, link: Id, binding: &BindingSpec) -> Result<()> {
        let BindingSpec { target, exchange, routing_key, .. } = binding;
        let fail = |kind, why: &str| {
            let error =
                Error::new(kind, format!("cannot bind {target} to exchange {exchange:?}: {why}"));
            Err(binding.annotate(error).with_routing_key(routing_key))
        };
        if exchange.is_empty() || target.is_exchange("") {
            return fail(ErrorKind::Refused, "the default exchange cannot have bindings");
        }
        match target {
            BindTarget::Queue(queue) => _ = self.queue_for(link, queue, "bind")?,
            BindTarget::Exchange(name) if !self.exchanges.contains_key(name) => {
                return Err(exchange_error(ErrorKind::NotFound, "bind", name, NOT_FOUND));
            }
            BindTarget::Exchange(_) => {}
        }
        let Some(source) = self.exchanges.get_mut(exchange) else {
            let doing = format!("bind {target} to");
            return Err(exchange_error(ErrorKind::NotFound, &doing, exchange, NOT_FOUND));
        };
        source.bind(binding).or_else(|(kind, why)| fail(kind, &why))
    }

    /// As in RabbitMQ, a missing binding is not an error.
    pub(super) fn unbind(&mut self, link: Id, binding: &BindingSpec) -> Result<()> {
        let BindingSpec { target, exchange, .. } = binding;
        if let BindTarget::Queue(queue) = target
            && self.queues.contains_key(queue.as_str())
        {
            self.queue_for(link, queue, "unbind")?;
        }
        if let Some(found) = self.exchanges.get_mut(exchange)
            && found.unbind(target, Some(binding))
        {
            self.remove_exchange(exchange);
        }
        Ok(())
    }

    pub(super) fn inspect(&mut self, link: Id, name: &str) -> Result<Option<QueueInfo>> {
        if !self.queues.contains_key(name) {
            return Ok(None);
        }
        Ok(Some(self.queue_for(link, name, "inspect")?.inspect()))
    }

    pub(super) fn purge(&mut self, link: Id, name: &str) -> Result<u64> {
        let queue = self.queue_for(link, name, "purge")?;
        let purged = queue.ready.len();
        queue.ready.clear();
        Ok(purged)
    }

    pub(super) fn delete_queue(&mut self, link: Id, name: &str) -> Result<()> {
        if self.queues.contains_key(name) {
            self.queue_for(link, name, "delete")?;
            self.remove_queue(name);
        }
        Ok(())
    }

    pub(super) fn delete_exchange(&mut self, name: &str) -> Result<()> {
        if name.is_empty() || name.starts_with("amq.") {
            let why = "it is reserved for the broker";
            return Err(exchange_error(ErrorKind::Refused, "delete", name, why));
        }
        self.remove_exchange(name);
        Ok(())
    }

    pub(super) fn remove_exchange(&mut self, name: &str) {
        if self.exchanges.remove(name).is_some() {
            self.remove_bindings_to(BindTarget::Exchange(name.to_owned()));
        }
    }

    /// Auto-deleting an exchange removes the bindings to it, which may auto-delete further ones.
    fn remove_bindings_to(&mut self, target: BindTarget) {
        let mut removed = vec![target];
        while let Some(target) = removed.pop() {
            let unused = self.exchanges.extract_if(|_, exchange| exchange.unbind(&target, None));
            removed.extend(unused.map(|(name, _)| BindTarget::Exchange(name)));
        }
    }

    /// Removes a queue with its bindings, and cancels its consumers.
    pub(super) fn remove_queue(&mut self, name: &str) {
        let Some(queue) = self.queues.remove(name) else { return };
        if let Some(deadline) = queue.deadline {
            self.deadlines.remove(&(deadline, queue.name.clone()));
        }
        self.remove_bindings_to(BindTarget::Queue(name.to_owned()));
        for consumer in queue.consumers {
            self.end_consumer(consumer, ConsumeEnd::CancelledByBroker);
        }
    }

    /// Returns the queue, unless it is missing or exclusive to another link.
    pub(super) fn queue_for(
        &mut self,
        link: Id,
        name: &str,
        doing: &str,
    ) -> Result<&mut MemoryQueue> {
        match self.queues.get_mut(name) {
            None => Err(queue_error(ErrorKind::NotFound, doing, name, NOT_FOUND)),
            Some(queue) if queue.owner.is_some_and(|owner| owner != link) => {
                let why = "it is exclusive to another connection";
                Err(queue_error(ErrorKind::Refused, doing, name, why))
            }
            Some(queue) => Ok(queue),
        }
    }
}

fn name_or_none(name: &Option<String>) -> String {
    name.clone().unwrap_or_else(|| "none".to_owned())
}

const NOT_FOUND: &str = "it does not exist; declare it";

fn queue_error(kind: ErrorKind, doing: &str, queue: &str, why: &str) -> Error {
    Error::new(kind, format!("cannot {doing} queue {queue:?}: {why}")).with_queue(queue)
}

fn exchange_error(kind: ErrorKind, doing: &str, exchange: &str, why: &str) -> Error {
    Error::new(kind, format!("cannot {doing} exchange {exchange:?}: {why}")).with_exchange(exchange)
}

fn conflict_text(argument: &str, declared: &str, existing: &str) -> String {
    format!(
        "it exists with {argument} {existing}, and {declared} was declared; declare it as it is, \
         or delete it first"
    )
}
