//! The desired state of a running consumer.
//!
//! Only the supervisor uses the channel. Whoever wants a pause or another prefetch therefore changes
//! this state, and waits until the supervisor has applied it. The request survives a lost connection,
//! and a caller that stops waiting.

use tokio::sync::watch;

use crate::handler::ConsumerState;

#[derive(Clone, Debug)]
pub(crate) struct DesiredState {
    /// Set while the consumer must not receive messages. It reports this state meanwhile.
    pub(crate) suspended: Option<ConsumerState>,
    pub(crate) prefetch: u16,
    version: u64,
}

pub(crate) struct Control {
    desired: watch::Sender<DesiredState>,
    /// The last version that the supervisor has applied.
    applied: watch::Sender<u64>,
}

impl Control {
    pub(crate) fn new(prefetch: u16, suspended: Option<ConsumerState>) -> Self {
        let desired = watch::Sender::new(DesiredState { suspended, prefetch, version: 0 });
        Self { desired, applied: watch::Sender::new(0) }
    }

    /// The prefetch that the user has asked for.
    pub(crate) fn prefetch(&self) -> u16 {
        self.desired.borrow().prefetch
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<DesiredState> {
        self.desired.subscribe()
    }

    /// Changes the desired state and waits until the consumer has applied it or ended. Dropping the
    /// future does not undo the change.
    pub(crate) async fn request(&self, change: impl FnOnce(&mut DesiredState)) {
        let mut version = 0;
        self.desired.send_modify(|desired| {
            change(desired);
            desired.version += 1;
            version = desired.version;
        });
        let _ = self.applied.subscribe().wait_for(|applied| *applied >= version).await;
    }

    /// Releases the requests that led to `desired`.
    pub(crate) fn applied(&self, desired: &DesiredState) {
        self.applied.send_modify(|applied| *applied = desired.version.max(*applied));
    }

    /// Releases all current and future requests.
    pub(super) fn ended(&self) {
        self.applied.send_replace(u64::MAX);
    }
}
