//! The desired state of a running consumer.
//!
//! Only the supervisor uses the channel. Whoever wants a pause or another prefetch therefore changes
//! this state, and waits until the supervisor has applied it. The request survives a lost connection,
//! and a caller that stops waiting.

use futures_util::{FutureExt as _, future::Fuse};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    handler::{ConsumerState, HandlerContext},
    util::BoxFuture,
};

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

/// Changes a desired state, and returns a future that resolves when it may change it differently.
type Restrict<'a> = Box<dyn Fn(&mut DesiredState) -> BoxFuture<'a, ()> + Send + 'a>;

impl Control {
    pub(crate) fn new(prefetch: u16, paused: bool) -> Self {
        let suspended = paused.then_some(ConsumerState::Paused);
        let desired = watch::Sender::new(DesiredState { suspended, prefetch, version: 0 });
        Self { desired, applied: watch::Sender::new(0) }
    }

    /// The prefetch that the user has asked for.
    pub(super) fn prefetch(&self) -> u16 {
        self.desired.borrow().prefetch
    }

    pub(super) fn watch<'a>(&self, cx: &'a HandlerContext, restrict: Restrict<'a>) -> Watcher<'a> {
        Watcher {
            desired: self.desired.subscribe(),
            client_paused: cx.client.watch_paused(),
            closing: &cx.lifecycle.closing,
            restrict,
            restriction_changed: Fuse::terminated(),
        }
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

    /// Releases the requests that led to `desired`.
    pub(crate) fn applied(&self, desired: &DesiredState) {
        self.applied.send_modify(|applied| *applied = desired.version.max(*applied));
    }

    /// Releases all current and future requests.
    pub(super) fn ended(&self) {
        self.applied.send_replace(u64::MAX);
    }
}

/// Combines the user's requests with the client's pause and the discipline's restrictions.
pub(crate) struct Watcher<'a> {
    desired: watch::Receiver<DesiredState>,
    client_paused: watch::Receiver<bool>,
    closing: &'a CancellationToken,
    restrict: Restrict<'a>,
    restriction_changed: Fuse<BoxFuture<'a, ()>>,
}

impl Watcher<'_> {
    pub(crate) fn current(&mut self) -> DesiredState {
        let mut desired = self.desired.borrow_and_update().clone();
        if *self.client_paused.borrow_and_update() {
            desired.suspended = Some(ConsumerState::Paused);
        }
        self.restriction_changed = (self.restrict)(&mut desired).fuse();
        desired
    }

    /// Waits until [`current`](Self::current) may return something else, or the consumer is closing.
    pub(crate) async fn changed(&mut self) {
        tokio::select! {
            biased;
            () = self.closing.cancelled() => {}
            _ = self.desired.changed() => {}
            _ = self.client_paused.changed() => {}
            () = &mut self.restriction_changed => {}
        }
    }
}
