//! Using the objects that an operator has created, when the broker refuses to let this user declare them.
//!
//! The broker logs each refusal as an error. After the first one, a client therefore looks for an object
//! before it declares it. Permissions apply by name, so it still tries to declare a missing one.

use std::fmt;

use super::{
    DEAD_LETTER_ARGUMENT, DEAD_LETTER_EXCHANGE, DISCONNECTED_TIMEOUT, Exchange, Queue, Topology,
    dead_letter_queue,
    existing::{conflict_error, conflicts, has_fallback, is_essential},
    objects::{Objects, with_dead_letters},
    parking_queue,
    refusals::survives_refusal,
};
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    transport::{BindTarget, BindingSpec, Link, Lookup, QueueSpec},
};

pub(crate) const KEEP_DEAD_LETTER_EXCHANGE: &str = "to send failed messages to the queue's own \
    dead-letter exchange instead of acemq's queues, add `reject_failures(…)` to the consumer, and \
    `assume_dead_letter_policy()` if a policy sets that exchange";

/// The objects that a component needs, and that it can neither find nor create.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct Missing {
    objects: Vec<BindTarget>,
    bindings: Vec<BindingSpec>,
    /// Whether the user may not create a binding whose ends exist. AMQP cannot look for a binding.
    may_not_bind: bool,
}

impl Missing {
    pub(crate) fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.bindings.is_empty()
    }

    fn has_queue(&self, name: &str) -> bool {
        self.objects.iter().any(|object| object.is_queue(name))
    }

    pub(crate) fn add_queue(&mut self, name: &str) {
        self.add(BindTarget::Queue(name.to_owned()));
    }

    pub(crate) fn append(&mut self, other: Self) {
        other.objects.into_iter().for_each(|object| self.add(object));
        other.bindings.iter().for_each(|binding| self.add_binding(binding));
        self.may_not_bind |= other.may_not_bind;
    }

    fn add_binding(&mut self, binding: &BindingSpec) {
        if !self.bindings.contains(binding) {
            self.bindings.push(binding.clone());
        }
    }

    fn add(&mut self, object: BindTarget) {
        if !self.objects.contains(&object) {
            self.objects.push(object);
        }
    }

    /// Declares `topology`, or else uses its existing objects, and adds the others to this list.
    ///
    /// An existing queue may differ in the arguments that the presets give it. Its consumer checks those.
    pub(crate) async fn provide(&mut self, client: &Client, topology: &Topology) -> Result<()> {
        let link = client.consuming_link().await?;
        if !has_fatal_conflict(&*link, topology).await?
            && declares(client, client.declare(topology)).await?
        {
            return Ok(());
        }
        for Exchange(exchange) in &topology.exchanges {
            if !may_exist(link.exchange_exists(&exchange.name).await)?
                && is_refused(client.declare(&Exchange(exchange.clone()).into()).await)?
            {
                self.add(BindTarget::Exchange(exchange.name.clone()));
            }
        }
        for queue in &topology.queues {
            self.provide_queue(client, &*link, queue).await?;
        }
        self.bind(client, &topology.bindings).await
    }

    async fn provide_queue(
        &mut self,
        client: &Client,
        link: &dyn Link,
        queue: &Queue,
    ) -> Result<()> {
        let spec = with_dead_letters(queue);
        // The client restores a temporary queue only if it has declared it.
        if (spec.auto_delete || !spec.durable) && !is_refused(client.declare_queue(queue).await)? {
            return Ok(());
        }
        let preset = with_dead_letters(&Queue::new(&*spec.name).ordered());
        let is_own_choice = |name: &str| match spec.arguments.get(name) {
            Some(value) => preset.arguments.get(name) != Some(value),
            None => true,
        };
        let (dead_letters, delay_queues) = Objects::auxiliary(queue)?;
        let needs_dead_letters = match find(link, &spec, is_own_choice).await? {
            Existing::Known(existing) => {
                let exchange = existing.arguments.get(DEAD_LETTER_ARGUMENT);
                exchange.and_then(|name| name.as_str()) == Some(DEAD_LETTER_EXCHANGE)
            }
            // Only a declaration can compare it.
            Existing::Unknown if spec.arguments.keys().any(|name| is_own_choice(name)) => {
                return client.declare_queue(queue).await.map(drop);
            }
            Existing::Unknown => false,
            Existing::None
                if is_barred(client, link, &spec)
                    || is_refused(client.declare_queue(queue).await)? =>
            {
                self.add_queue(&spec.name);
                true
            }
            Existing::None => return Ok(()),
        };
        if needs_dead_letters {
            self.provide_auxiliary(client, &dead_letters).await?;
        }
        self.provide_auxiliary(client, &delay_queues).await
    }

    /// Like [`provide`](Self::provide), for dead-letter, parking and delay queues.
    pub(super) async fn provide_auxiliary(
        &mut self,
        client: &Client,
        objects: &Objects,
    ) -> Result<()> {
        let link = &*client.consuming_link().await?;
        if declares(client, objects.declare(link)).await? {
            return Ok(());
        }
        for exchange in &objects.exchanges {
            if !may_exist(link.exchange_exists(&exchange.name).await)?
                && is_refused(link.declare_exchange(exchange).await)?
            {
                self.add(BindTarget::Exchange(exchange.name.clone()));
            }
        }
        for queue in &objects.queues {
            let found = match find(link, queue, |name| is_essential(queue, name)).await {
                // That must not stop the consumers of a healthy quorum queue.
                Err(error) if error.queue_is_down() => Existing::Unknown,
                found => found?,
            };
            if matches!(found, Existing::None)
                && (is_barred(client, link, queue) || is_refused(link.declare_queue(queue).await)?)
                && !has_fallback(link, &queue.name).await
            {
                self.add_queue(&queue.name);
            }
        }
        self.bind(client, &objects.bindings).await
    }

    async fn bind(&mut self, client: &Client, bindings: &[BindingSpec]) -> Result<()> {
        for binding in bindings {
            let lacks_end = self
                .objects
                .iter()
                .any(|object| *object == binding.target || object.is_exchange(&binding.exchange));
            if !lacks_end {
                let topology = Topology { bindings: vec![binding.clone()], ..Topology::new() };
                match client.declare(&topology).await {
                    Err(error) if error.queue_is_down() => continue,
                    bound => match is_refused(bound)? {
                        true => self.may_not_bind = true,
                        false => continue,
                    },
                }
            }
            self.add_binding(binding);
        }
        Ok(())
    }

    /// The list with its fixes, for the consumer of `queue`.
    pub(crate) fn explain(&self, queue: &str) -> String {
        // From RabbitMQ 4.3.1, a user without any permission on a queue learns only that it may not bind it.
        let lacks_copies = [dead_letter_queue(queue), parking_queue(queue)].iter().any(|name| {
            self.has_queue(name) || self.bindings.iter().any(|it| it.target.is_queue(name))
        });
        match lacks_copies && !self.has_queue(queue) {
            true => format!("{self}; {KEEP_DEAD_LETTER_EXCHANGE}"),
            false => self.to_string(),
        }
    }

    /// Gives the error the first missing queue as its subject.
    pub(crate) fn annotate(&self, error: Error) -> Error {
        let queues = self.objects.iter().filter(|object| matches!(object, BindTarget::Queue(_)));
        queues.take(1).fold(error, |error, queue| error.with_queue(queue.name()))
    }

    /// Fails with the list, unless it is empty.
    pub(crate) fn check(&self, kind: ErrorKind, action: &str) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        Err(self.annotate(Error::new(kind, format!("cannot {action}: {self}"))))
    }
}

impl Objects {
    /// Declares these auxiliary objects, or else requires that they exist.
    pub(super) async fn provide(&self, client: &Client) -> Result<()> {
        let mut missing = Missing::default();
        missing.provide_auxiliary(client, self).await?;
        missing.check(ErrorKind::Refused, "declare a component's queues")
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bindings = self.bindings.iter().map(|BindingSpec { target, exchange, routing_key, .. }| {
            format!("the binding of {target} to exchange {exchange:?} with routing key {routing_key:?}")
        });
        let all = Vec::from_iter(self.objects.iter().map(ToString::to_string).chain(bindings));
        write!(
            f,
            "it needs {}, which it may not declare; have them created as in the manual's \"A \
             provisioned broker\", or let the service declare them",
            all.join(", ")
        )?;
        if self.may_not_bind {
            f.write_str(
                "; if the bindings exist, and this user must not bind, add `declare(false)`",
            )?;
        }
        Ok(())
    }
}

enum Existing {
    None,
    /// It exists, or this user may not ask.
    Unknown,
    Known(QueueSpec),
}

/// Fails if the queue exists, and differs in a property that `matters`.
async fn find(
    link: &dyn Link,
    spec: &QueueSpec,
    matters: impl Fn(&str) -> bool,
) -> Result<Existing> {
    Ok(match link.look_up_queue(&spec.name).await? {
        Lookup::Found(existing) => {
            if let Some(conflict) = conflicts(spec, &existing).find(|it| matters(&it.argument)) {
                return Err(conflict_error(&spec.name, conflict));
            }
            Existing::Known(existing)
        }
        Lookup::Unavailable
            if may_exist(link.inspect_queue(&spec.name).await.map(|found| found.is_some()))? =>
        {
            Existing::Unknown
        }
        Lookup::Missing | Lookup::Unavailable => Existing::None,
    })
}

/// Whether a queue exists with other arguments, and the broker's reply to that would cost the connection.
async fn has_fatal_conflict(link: &dyn Link, topology: &Topology) -> Result<bool> {
    for queue in topology.queues.iter().filter(|queue| !survives_refusal(link, &queue.spec.name)) {
        let queue = with_dead_letters(queue);
        if let Lookup::Found(existing) = link.look_up_queue(&queue.name).await?
            && conflicts(&queue, &existing)
                .chain(conflicts(&existing, &queue))
                .any(|conflict| conflict.argument != DISCONNECTED_TIMEOUT)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Runs the declaration, unless the broker has refused one of this client. Returns whether it succeeded.
async fn declares(client: &Client, declare: impl Future<Output = Result<()>>) -> Result<bool> {
    let recorded = client.recorded_topology();
    if recorded.is_provisioned() {
        return Ok(false);
    }
    if is_refused(declare.await)? {
        recorded.set_provisioned();
        return Ok(false);
    }
    Ok(true)
}

/// Whether a declaration is likely to be refused, with a reply that would cost the connection.
fn is_barred(client: &Client, link: &dyn Link, queue: &QueueSpec) -> bool {
    client.recorded_topology().is_provisioned() && !survives_refusal(link, &queue.name)
}

fn is_refused<T>(result: Result<T>) -> Result<bool> {
    match result {
        Err(error) if error.kind() == ErrorKind::Refused => Ok(true),
        result => result.map(|_| false),
    }
}

/// A passive declaration needs a permission on some versions. A binding then reveals a missing object.
fn may_exist(exists: Result<bool>) -> Result<bool> {
    match exists {
        Err(error) if error.kind() == ErrorKind::Refused => Ok(true),
        exists => exists,
    }
}
