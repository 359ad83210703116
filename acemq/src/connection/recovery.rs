//! Topology recovery: records the objects that the broker deletes by itself, and redeclares them.

use std::collections::HashMap;

use crate::{
    error::{ErrorKind, Result},
    transport::{BindTarget, BindingSpec, ExchangeSpec, Link, QueueSpec},
    util::sync::Mutex,
};

#[derive(Debug, Default)]
pub(crate) struct RecordedTopology {
    objects: Mutex<Objects>,
    /// How this client declared its other queues, because AMQP cannot read their arguments.
    lasting: Mutex<HashMap<String, QueueSpec>>,
}

#[derive(Debug, Default)]
struct Objects {
    exchanges: Vec<ExchangeSpec>,
    queues: Vec<QueueSpec>,
    bindings: Vec<BindingSpec>,
}

impl RecordedTopology {
    /// Records an auto-delete or transient exchange.
    pub(crate) fn add_exchange(&self, exchange: &ExchangeSpec) {
        let mut recorded = self.objects.lock();
        recorded.exchanges.retain(|known| known.name != exchange.name);
        if exchange.auto_delete || !exchange.durable {
            recorded.exchanges.push(exchange.clone());
        }
    }

    /// Records a queue. Only an exclusive or auto-delete one is restored.
    pub(crate) fn add_queue(&self, queue: QueueSpec) {
        let mut recorded = self.objects.lock();
        recorded.queues.retain(|known| known.name != queue.name);
        if queue.exclusive || queue.auto_delete {
            recorded.queues.push(queue);
        } else if !queue.arguments.contains_key("x-expires") {
            self.lasting.lock().insert(queue.name.clone(), queue);
        }
    }

    /// How this client declared the queue. Queues that expire are not remembered.
    pub(crate) fn declared(&self, name: &str) -> Option<QueueSpec> {
        let temporary = self.objects.lock().queues.iter().find(|it| it.name == name).cloned();
        temporary.or_else(|| self.lasting.lock().get(name).cloned())
    }

    /// Records a binding to a recorded queue, or an exchange binding with a recorded end.
    pub(crate) fn add_binding(&self, binding: &BindingSpec) {
        let mut recorded = self.objects.lock();
        let is_recorded = match &binding.target {
            BindTarget::Queue(name) => recorded.queues.iter().any(|queue| queue.name == *name),
            BindTarget::Exchange(name) => {
                recorded.exchanges.iter().any(|it| it.name == *name || it.name == binding.exchange)
            }
        };
        if is_recorded && !recorded.bindings.contains(binding) {
            recorded.bindings.push(binding.clone());
        }
    }

    pub(crate) fn remove_exchange(&self, name: &str) {
        let mut recorded = self.objects.lock();
        recorded.exchanges.retain(|exchange| exchange.name != name);
        recorded.bindings.retain(|it| it.exchange != name && !it.target.is_exchange(name));
    }

    pub(crate) fn remove_queue(&self, name: &str) {
        self.lasting.lock().remove(name);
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
        recorded.queues.iter().filter(|it| !it.auto_delete).map(|it| it.name.clone()).collect()
    }

    /// Redeclares a queue with its bindings and their exchanges, if it is recorded.
    ///
    /// A missing exchange that this client has not recorded is an error, after the other bindings
    /// are restored. The queue's consumer would otherwise look healthy and miss messages.
    pub(crate) async fn restore(&self, link: &dyn Link, name: &str) -> Result<()> {
        let Objects { exchanges, queues, bindings } = self.objects_of_queue(name);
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

    fn objects_of_queue(&self, name: &str) -> Objects {
        let recorded = self.objects.lock();
        let mut bindings: Vec<_> =
            recorded.bindings.iter().filter(|it| it.target.is_queue(name)).cloned().collect();
        // An auto-delete exchange also loses the bindings that feed it.
        while let Some(upstream) = recorded.bindings.iter().find(|it| {
            !bindings.contains(it)
                && bindings.iter().any(|fed| it.target.is_exchange(&fed.exchange))
        }) {
            bindings.push(upstream.clone());
        }
        let is_bound = |it: &&ExchangeSpec| bindings.iter().any(|bound| bound.exchange == it.name);
        Objects {
            exchanges: recorded.exchanges.iter().filter(is_bound).cloned().collect(),
            queues: recorded.queues.iter().filter(|queue| queue.name == name).cloned().collect(),
            bindings,
        }
    }
}
