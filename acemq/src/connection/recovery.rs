//! Topology recovery: records the objects that the broker deletes by itself, and redeclares them.

mod plan;
mod shared;

use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use tokio::time::Instant;

use self::shared::Missing;
use crate::{
    error::{Error, ErrorKind, Result},
    transport::{BindTarget, BindingSpec, ExchangeSpec, Lifespan, Link, QueueSpec},
    util::sync::Mutex,
};

#[derive(Debug, Default)]
pub(crate) struct RecordedTopology {
    objects: Mutex<Objects>,
    /// How this client declared its other queues, because AMQP cannot read their arguments.
    lasting: Mutex<HashMap<String, QueueSpec>>,
    /// The exchanges that this client has declared or asked about.
    lifespans: Mutex<HashMap<String, Lifespan>>,
    /// When the application last declared each recorded queue.
    declared_at: Mutex<HashMap<String, Instant>>,
    missing: Missing,
    /// The objects that the broker has ceased to support, for example after an upgrade. RabbitMQ
    /// refuses them by closing the connection, so asking again would keep every consumer down.
    unsupported: Mutex<Vec<(Object, Error)>>,
    is_provisioned: AtomicBool,
}

#[derive(Debug, Default)]
struct Objects {
    exchanges: Vec<ExchangeSpec>,
    queues: Vec<QueueSpec>,
    bindings: Vec<BindingSpec>,
}

#[derive(Clone, Debug, PartialEq)]
enum Object {
    Exchange(ExchangeSpec),
    Queue(QueueSpec),
    Binding(BindingSpec),
}

impl Object {
    /// AMQP cannot ask for a binding, so that counts as missing.
    async fn exists(&self, link: &dyn Link) -> Result<bool> {
        match self {
            Self::Exchange(exchange) => link.exchange_exists(&exchange.name).await,
            Self::Queue(queue) => Ok(link.inspect_queue(&queue.name).await?.is_some()),
            Self::Binding(_) => Ok(false),
        }
    }
}

impl Objects {
    /// In the order in which they are declared.
    fn in_order(self) -> Vec<Object> {
        let exchanges = self.exchanges.into_iter().map(Object::Exchange);
        let queues = self.queues.into_iter().map(Object::Queue);
        exchanges.chain(queues).chain(self.bindings.into_iter().map(Object::Binding)).collect()
    }

    fn contains(&self, object: &Object) -> bool {
        match object {
            Object::Exchange(exchange) => self.exchanges.contains(exchange),
            Object::Queue(queue) => self.queues.contains(queue),
            Object::Binding(binding) => self.bindings.contains(binding),
        }
    }

    fn exchange(&self, name: &str) -> Option<&ExchangeSpec> {
        self.exchanges.iter().find(|exchange| exchange.name == name)
    }

    fn queue(&self, name: &str) -> Option<&QueueSpec> {
        self.queues.iter().find(|queue| queue.name == name)
    }

    fn has_queue_of(&self, binding: &BindingSpec) -> bool {
        self.queues.iter().any(|queue| binding.target.is_queue(&queue.name))
    }

    /// The selected bindings, and those that feed them through a recorded exchange.
    fn bindings_with_upstream(&self, select: impl Fn(&BindTarget) -> bool) -> Vec<BindingSpec> {
        let (mut bindings, mut others): (Vec<_>, Vec<_>) =
            self.bindings.iter().partition(|binding| select(&binding.target));
        others.retain(|binding| {
            self.exchange(binding.target.name()).is_some()
                || self.exchange(&binding.exchange).is_some()
        });
        while let Some(upstream) = others
            .iter()
            .position(|other| bindings.iter().any(|fed| other.target.is_exchange(&fed.exchange)))
        {
            bindings.push(others.remove(upstream));
        }
        bindings.into_iter().cloned().collect()
    }
}

impl RecordedTopology {
    /// Whether the broker has refused to let a component of this client declare its objects.
    pub(crate) fn is_provisioned(&self) -> bool {
        self.is_provisioned.load(Relaxed)
    }

    pub(crate) fn set_provisioned(&self) {
        self.is_provisioned.store(true, Relaxed);
    }

    /// Records an exchange. Only an auto-delete or transient one is restored.
    pub(crate) fn add_exchange(&self, exchange: &ExchangeSpec) {
        let mut recorded = self.objects.lock();
        recorded.exchanges.retain(|known| known.name != exchange.name);
        if exchange.auto_delete || !exchange.durable {
            recorded.exchanges.push(exchange.clone());
            self.set_lifespan(&exchange.name, Lifespan::MayVanish);
        } else {
            self.set_lifespan(&exchange.name, Lifespan::Lasting);
        }
    }

    pub(crate) fn set_lifespan(&self, exchange: &str, lifespan: Lifespan) {
        self.lifespans.lock().insert(exchange.to_owned(), lifespan);
    }

    fn lifespan(&self, exchange: &str) -> Option<Lifespan> {
        if exchange.starts_with("amq.") {
            return Some(Lifespan::Lasting);
        }
        self.lifespans.lock().get(exchange).copied()
    }

    /// The exchanges whose lifespan [`add_binding`](Self::add_binding) needs and does not know.
    pub(crate) fn unknown_exchanges<'b>(&self, binding: &'b BindingSpec) -> Vec<&'b str> {
        if self.objects.lock().has_queue_of(binding) {
            return Vec::new();
        }
        binding.exchanges().filter(|exchange| self.lifespan(exchange).is_none()).collect()
    }

    /// Records a queue. Only an exclusive, auto-delete or transient one is restored.
    pub(crate) fn add_queue(&self, queue: QueueSpec) {
        let mut recorded = self.objects.lock();
        recorded.queues.retain(|known| known.name != queue.name);
        if queue.exclusive || queue.auto_delete || !queue.durable {
            self.declared_at.lock().insert(queue.name.clone(), Instant::now());
            recorded.queues.push(queue);
        } else if !queue.arguments.contains_key("x-expires") {
            self.lasting.lock().insert(queue.name.clone(), queue);
        }
    }

    /// How this client declared the queue. Queues that expire are not remembered.
    pub(crate) fn declared(&self, name: &str) -> Option<QueueSpec> {
        let temporary = self.objects.lock().queue(name).cloned();
        temporary.or_else(|| self.lasting.lock().get(name).cloned())
    }

    /// Records a binding that the broker may delete with one of its ends.
    pub(crate) fn add_binding(&self, binding: &BindingSpec) {
        let mut recorded = self.objects.lock();
        let lasts = |exchange| self.lifespan(exchange) == Some(Lifespan::Lasting);
        let may_vanish = recorded.has_queue_of(binding) || !binding.exchanges().all(lasts);
        if may_vanish && !recorded.bindings.contains(binding) {
            recorded.bindings.push(binding.clone());
        }
    }

    pub(crate) fn remove_exchange(&self, name: &str) {
        self.lifespans.lock().remove(name);
        let mut recorded = self.objects.lock();
        recorded.exchanges.retain(|exchange| exchange.name != name);
        recorded
            .bindings
            .retain(|binding| binding.exchange != name && !binding.target.is_exchange(name));
    }

    pub(crate) fn remove_queue(&self, name: &str) {
        self.lasting.lock().remove(name);
        self.declared_at.lock().remove(name);
        let mut recorded = self.objects.lock();
        recorded.queues.retain(|queue| queue.name != name);
        recorded.bindings.retain(|binding| !binding.target.is_queue(name));
    }

    pub(crate) fn remove_binding(&self, binding: &BindingSpec) {
        self.objects.lock().bindings.retain(|known| known != binding);
    }

    /// The queues to redeclare on reconnect. An auto-delete queue is left to its consumer, because
    /// without one it would never be deleted.
    pub(super) fn exclusive_queues(&self) -> Vec<String> {
        let recorded = self.objects.lock();
        let queues = recorded.queues.iter().filter(|queue| queue.exclusive && !queue.auto_delete);
        queues.map(|queue| queue.name.clone()).collect()
    }

    /// Redeclares a queue with its bindings and their exchanges, if it is recorded.
    ///
    /// A missing exchange that this client has not recorded is an error, after the other bindings
    /// are restored. The queue's consumer would otherwise look healthy and miss messages.
    pub(crate) async fn restore(&self, link: &dyn Link, name: &str) -> Result<()> {
        let mut restored = Ok(());
        for object in self.objects_of_queue(name).in_order() {
            match self.redeclare(link, &object).await {
                Err(error) if error.kind() == ErrorKind::NotFound => restored = Err(error),
                declared => declared?,
            }
        }
        restored
    }

    async fn redeclare(&self, link: &dyn Link, object: &Object) -> Result<()> {
        let refusal = self
            .unsupported
            .lock()
            .iter()
            .find_map(|(known, error)| (known == object).then(|| error.duplicate()));
        if let Some(error) = refusal {
            return if object.exists(link).await? { Ok(()) } else { Err(error) };
        }
        let declared = match object {
            Object::Exchange(exchange) => link.declare_exchange(exchange).await,
            Object::Queue(queue) => link.declare_queue(queue).await.map(drop),
            Object::Binding(binding) => link.bind(binding).await,
        };
        if let Err(error) = &declared
            && error.kind() == ErrorKind::Unsupported
        {
            let refusal = error.duplicate().with_advice("then restart this service");
            self.unsupported.lock().push((object.clone(), refusal));
        }
        declared
    }

    fn objects_of_queue(&self, name: &str) -> Objects {
        let recorded = self.objects.lock();
        let Some(queue) = recorded.queue(name) else { return Objects::default() };
        let bindings = recorded.bindings_with_upstream(|target| target.is_queue(name));
        let exchanges = recorded.exchanges.iter().filter(|exchange| is_source(exchange, &bindings));
        Objects { exchanges: exchanges.cloned().collect(), queues: vec![queue.clone()], bindings }
    }
}

fn is_source(exchange: &ExchangeSpec, bindings: &[BindingSpec]) -> bool {
    bindings.iter().any(|binding| binding.exchange == exchange.name)
}
