//! The state that the pages, the monitor and the worker share.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use acemq::{
    Client, connection::ConnectionState, management::Management, topology::names::home_of,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{
    access::Access, actions::Actions, audit::Audit, history::History, proxy::Proxy,
    readings::Readings, shared::copy, snapshot::Snapshot, stores::Stores,
};
use crate::{
    avro::{Registry, RegistryArguments},
    commands::trace::Sources,
    exit::Exit,
    failure::{Failure, Result},
};

pub(super) struct App {
    pub(super) access: Access,
    pub(super) proxy: Proxy,
    /// `None` in read-only mode, so that nothing can act without a log.
    pub(super) audit: Option<Audit>,
    /// Where discarded messages are saved.
    pub(super) discard_dir: Option<PathBuf>,
    pub(super) stores: Option<Stores>,
    /// What a search reads: the database of `stores`, if any, and then those of other services.
    pub(super) sources: Sources,
    /// The queues on the command line.
    pub(super) queues: Vec<String>,
    /// Set by the monitor. The error is why there is none.
    pub(super) management: Mutex<std::result::Result<Management, String>>,
    pub(super) registry: RegistryArguments,
    pub(super) is_demo: bool,
    pub(super) mq: Client,
    /// Names the broker while it is unavailable.
    pub(super) first_broker: String,
    pub(super) actions: Actions,
    /// The actions before this start.
    pub(super) history: History,
    pub(super) readings: Mutex<Readings>,
    pub(super) snapshots: Mutex<BTreeMap<String, Indexed>>,
    /// Held by the search that reads the delay queues, because a second reader would be refused.
    pub(super) delay_queue_reader: tokio::sync::Mutex<()>,
    /// Wakes the monitor after an action.
    pub(super) changed: watch::Sender<()>,
}

/// The result of reading a dead-letter queue. A failed refresh keeps the previous snapshot.
#[derive(Clone, Default)]
pub(super) struct Indexed {
    pub(super) snapshot: Option<Arc<Snapshot>>,
    pub(super) failure: Option<Arc<Failure>>,
    /// Known from the first attempt to read it.
    pub(super) is_quorum: bool,
    /// Set while an operator is waiting for the monitor to read the queue if it has changed.
    pub(super) request: Option<Request>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Request {
    /// A filter or search, which reads only if that has no side effect.
    Implied,
    /// The operator has been told what reading does.
    Explicit,
}

/// Whether a console that was started with the `named` queues may show and change `queue`.
pub(super) fn is_watched(named: &[String], queue: &str) -> bool {
    named.is_empty() || named.iter().any(|name| name == queue || home_of(queue) == Some(name))
}

impl App {
    pub(super) fn may_act(&self) -> bool {
        self.audit.is_some()
    }

    /// The broker's URL without its password.
    pub(super) fn broker(&self) -> String {
        self.mq.consuming().address().unwrap_or_else(|| self.first_broker.clone())
    }

    /// Naming a dead-letter queue also allows replays to its work queue.
    pub(super) fn may_replay_to(&self, queue: &str) -> bool {
        is_watched(&self.queues, queue)
            || self.queues.iter().any(|name| home_of(name) == Some(queue))
    }

    pub(super) fn indexed(&self, queue: &str) -> Indexed {
        self.snapshots.lock().get(queue).cloned().unwrap_or_default()
    }

    /// The queue's snapshot, if it still has this id.
    pub(super) fn snapshot(&self, queue: &str, id: &str) -> Option<Arc<Snapshot>> {
        self.indexed(queue).snapshot.filter(|snapshot| snapshot.id == id)
    }

    /// Fails during an outage, instead of waiting for the pool's timeout.
    pub(super) fn stores(&self) -> Result<&Stores> {
        if let Some(outage) = self.readings.lock().database_outage() {
            return Err(copy(&outage));
        }
        self.stores.as_ref().ok_or_else(|| {
            Failure::new(Exit::NotFound, "no database is configured")
                .help("set ACEMQ_DATABASE_URL and start the console again")
        })
    }

    pub(super) fn registry(&self) -> Result<Registry> {
        self.registry.open(&self.sources.databases)
    }

    /// Fails while the client is reconnecting, instead of waiting for a timeout.
    pub(super) fn check_connection(&self) -> Result {
        match self.mq.consuming().current() {
            ConnectionState::Lost(reason) | ConnectionState::Recovering { reason, .. } => {
                Err(Failure::new(Exit::Unreachable, format!("the broker is unavailable: {reason}"))
                    .help("check that RabbitMQ is running; the console reconnects automatically"))
            }
            _ => Ok(()),
        }
    }
}
