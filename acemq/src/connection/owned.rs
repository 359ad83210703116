//! What a client has declared and the broker deletes by itself, remembered so that it comes back.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::{
    error::{ErrorKind, Result},
    transport::{BindTarget, BindingSpec, ExchangeSpec, Link, QueueSpec},
};

#[derive(Debug, Default)]
pub(crate) struct OwnedTopology(Mutex<Objects>);

#[derive(Debug, Default)]
struct Objects {
    exchanges: Vec<ExchangeSpec>,
    queues: Vec<QueueSpec>,
    bindings: Vec<BindingSpec>,
}

impl OwnedTopology {
    /// Remembers an exchange if it goes with its last binding or with the broker.
    pub(crate) fn add_exchange(&self, exchange: &ExchangeSpec) {
        let mut owned = self.lock();
        owned.exchanges.retain(|known| known.name != exchange.name);
        if exchange.auto_delete || !exchange.durable {
            owned.exchanges.push(exchange.clone());
        }
    }

    /// Remembers a queue if it goes with its connection or its last consumer.
    pub(crate) fn add_queue(&self, queue: QueueSpec) {
        let mut owned = self.lock();
        owned.queues.retain(|known| known.name != queue.name);
        if queue.exclusive || queue.auto_delete {
            owned.queues.push(queue);
        }
    }

    /// Remembers a binding of such a queue, or between exchanges of which one is remembered.
    pub(crate) fn add_binding(&self, binding: &BindingSpec) {
        let mut owned = self.lock();
        let is_owned = match &binding.target {
            BindTarget::Queue(name) => owned.queues.iter().any(|queue| queue.name == *name),
            BindTarget::Exchange(name) => {
                owned.exchanges.iter().any(|it| it.name == *name || it.name == binding.exchange)
            }
        };
        if is_owned && !owned.bindings.contains(binding) {
            owned.bindings.push(binding.clone());
        }
    }

    pub(crate) fn remove_exchange(&self, name: &str) {
        let mut owned = self.lock();
        owned.exchanges.retain(|exchange| exchange.name != name);
        owned.bindings.retain(|it| it.exchange != name && !it.target.is_exchange(name));
    }

    pub(crate) fn remove_queue(&self, name: &str) {
        let mut owned = self.lock();
        owned.queues.retain(|queue| queue.name != name);
        owned.bindings.retain(|binding| !binding.target.is_queue(name));
    }

    pub(crate) fn remove_binding(&self, binding: &BindingSpec) {
        self.lock().bindings.retain(|known| known != binding);
    }

    /// The queues that come back with the connection. An auto-delete queue comes back with its
    /// consumer instead: without one it would stay, and fill.
    pub(super) fn of_the_connection(&self) -> Vec<String> {
        let owned = self.lock();
        owned.queues.iter().filter(|it| !it.auto_delete).map(|it| it.name.clone()).collect()
    }

    /// Declares a remembered queue again, with its bindings and their exchanges; any other is left
    /// alone. Somebody else's exchange that is missing is an error once the rest is bound: a
    /// consumer of the queue would seem well and miss its messages.
    pub(crate) async fn restore(&self, link: &dyn Link, name: &str) -> Result<()> {
        let Objects { exchanges, queues, bindings } = self.of_queue(name);
        for exchange in &exchanges {
            link.declare_exchange(exchange).await?;
        }
        for queue in &queues {
            link.declare_queue(queue).await?;
        }
        let mut restored = Ok(());
        for binding in &bindings {
            match link.bind(binding).await {
                Err(error) if error.kind() == ErrorKind::NotFound => restored = Err(error),
                bound => bound?,
            }
        }
        restored
    }

    fn of_queue(&self, name: &str) -> Objects {
        let owned = self.lock();
        let mut bindings: Vec<_> =
            owned.bindings.iter().filter(|it| it.target.is_queue(name)).cloned().collect();
        // An auto-delete exchange also loses the bindings that feed it.
        while let Some(upstream) = owned.bindings.iter().find(|it| {
            !bindings.contains(it)
                && bindings.iter().any(|fed| it.target.is_exchange(&fed.exchange))
        }) {
            bindings.push(upstream.clone());
        }
        let is_bound = |it: &&ExchangeSpec| bindings.iter().any(|bound| bound.exchange == it.name);
        Objects {
            exchanges: owned.exchanges.iter().filter(is_bound).cloned().collect(),
            queues: owned.queues.iter().filter(|queue| queue.name == name).cloned().collect(),
            bindings,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Objects> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
