//! Decides which shared objects a reconnect restores, and in which order. Nothing here does I/O.

use std::collections::{HashMap, HashSet};

use super::{Object, Objects, RecordedTopology, is_source};
use crate::{
    envelope::HeaderValue,
    transport::{BindTarget, BindingSpec, QueueSpec},
};

/// How many bindings consumers wait for. All have usually survived, and there may be thousands.
const AWAITED_BINDINGS: usize = 200;

pub(super) struct Plan {
    pub(super) objects: Vec<Object>,
    /// How many of the first objects consumers wait for.
    pub(super) awaited: usize,
}

impl RecordedTopology {
    /// The broker discards a message that is rejected before its dead-letter binding is back. So
    /// consumers wait for the known dead-letter exchanges, and then for the exchanges with the fewest
    /// bindings, since a policy can name others.
    ///
    /// They also wait for all bindings of the `lost` exchanges, to which handlers may publish.
    pub(super) fn plan(&self, lost: HashSet<String>) -> Plan {
        let Objects { exchanges, queues, bindings } = self.shared();
        let mut needed = self.dead_letter_exchanges();
        needed.extend(lost);
        let (urgent, others) =
            bindings.into_iter().partition(|binding| needed.contains(&binding.exchange));
        let mut objects = Objects { exchanges, queues, bindings: urgent }.in_order();
        let mut awaited = objects.len();
        let limit = awaited + AWAITED_BINDINGS;
        for group in by_exchange(others) {
            objects.extend(group.into_iter().map(Object::Binding));
            if objects.len() <= limit {
                awaited = objects.len();
            }
        }
        Plan { objects, awaited }
    }

    /// An auto-delete exchange is included only with a binding, or it would never be deleted.
    pub(super) fn shared(&self) -> Objects {
        let recorded = self.objects.lock();
        let mut queues = recorded.queues.clone();
        queues.retain(|queue| {
            !queue.exclusive && !queue.auto_delete && !self.may_have_expired(queue)
        });
        let bindings = recorded.bindings_with_upstream(|target| match target {
            BindTarget::Queue(name) => {
                recorded.queue(name).is_none_or(|queue| queues.contains(queue))
            }
            BindTarget::Exchange(name) => {
                recorded.exchange(name).is_none_or(|exchange| !exchange.auto_delete)
            }
        });
        let mut exchanges = recorded.exchanges.clone();
        exchanges.retain(|exchange| !exchange.auto_delete || is_source(exchange, &bindings));
        Objects { exchanges, queues, bindings }
    }

    /// Such a queue is left to its consumer, like an auto-delete one.
    fn may_have_expired(&self, queue: &QueueSpec) -> bool {
        let millis = queue.arguments.get("x-expires").and_then(HeaderValue::as_i64);
        let age = self.declared_at.lock().get(&queue.name).map(|at| at.elapsed().as_millis());
        age.zip(millis).is_some_and(|(age, millis)| age >= u128::from(millis.unsigned_abs()))
    }

    /// The recorded exchanges to which this client's queues dead-letter.
    fn dead_letter_exchanges(&self) -> HashSet<String> {
        let recorded = self.objects.lock();
        let lasting = self.lasting.lock();
        let queues = recorded.queues.iter().chain(lasting.values());
        let names =
            queues.filter_map(|queue| queue.arguments.get("x-dead-letter-exchange")?.as_str());
        names.filter(|name| recorded.exchange(name).is_some()).map(str::to_owned).collect()
    }
}

/// Groups bindings by their source. The smallest group is first, and of equal ones the oldest.
pub(super) fn by_exchange(bindings: Vec<BindingSpec>) -> Vec<Vec<BindingSpec>> {
    let mut groups = Vec::new();
    let mut positions = HashMap::new();
    for binding in bindings {
        let position = *positions.entry(binding.exchange.clone()).or_insert_with(|| {
            groups.push(Vec::new());
            groups.len() - 1
        });
        groups[position].push(binding);
    }
    groups.sort_by_key(Vec::len);
    groups
}
