//! The desired state of a running consumer.

use std::sync::Arc;

use tokio::sync::watch;

use super::dispatch::Halt;

#[derive(Clone, Debug)]
pub(super) struct DesiredState {
    pub(super) paused: bool,
    /// The failure that halted a partition.
    pub(super) halted: Option<Arc<Halt>>,
    pub(super) prefetch: u16,
    version: u64,
}

impl DesiredState {
    /// Whether the consumer must not receive messages.
    pub(super) const fn is_suspended(&self) -> bool {
        self.paused || self.halted.is_some()
    }
}

pub(super) struct Control {
    desired: watch::Sender<DesiredState>,
    /// The last version that the supervisor has applied.
    applied: watch::Sender<u64>,
}

impl Control {
    pub(super) fn new(prefetch: u16, paused: bool) -> Self {
        Self {
            desired: watch::Sender::new(DesiredState {
                paused,
                halted: None,
                prefetch,
                version: 0,
            }),
            applied: watch::Sender::new(0),
        }
    }

    pub(super) fn desired(&self) -> DesiredState {
        self.desired.borrow().clone()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<DesiredState> {
        self.desired.subscribe()
    }

    /// Changes the desired state and waits until the consumer has applied it or ended. Dropping the
    /// future does not undo the change.
    pub(super) async fn request(&self, change: impl FnOnce(&mut DesiredState)) {
        let mut version = 0;
        self.desired.send_modify(|desired| {
            change(desired);
            desired.version += 1;
            version = desired.version;
        });
        let _ = self.applied.subscribe().wait_for(|applied| *applied >= version).await;
    }

    pub(super) fn halt(&self, halt: Arc<Halt>) {
        self.desired.send_modify(|desired| desired.halted = Some(halt));
    }

    pub(super) fn applied(&self, desired: &DesiredState) {
        self.applied.send_modify(|applied| *applied = desired.version.max(*applied));
    }

    /// Releases all current and future requests.
    pub(super) fn ended(&self) {
        self.desired.send_modify(|desired| desired.halted = None);
        self.applied.send_replace(u64::MAX);
    }
}
