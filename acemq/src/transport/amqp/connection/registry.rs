//! Maps numbers to channels and tracks which have frames to write.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    sync::Arc,
    task::Context,
    thread::{self, Thread},
};

use futures_util::task::AtomicWaker;
use tokio::sync::oneshot;

use super::ids::ChannelId;
use crate::{transport::amqp::frame::buffer::WriteBuffer, util::sync::Mutex};

/// The driver's view of a channel. The watchdog calls it too, outside any runtime.
pub(crate) trait Channel: Send + Sync {
    /// Moves pending frames to `out`.
    fn take_outgoing(&self, out: &mut WriteBuffer);

    /// Handles one frame.
    fn incoming(self: Arc<Self>, kind: u8, payload: &[u8]);

    fn end(self: Arc<Self>, reason: &str);

    /// Starts a round trip, if the channel can make one now. The receiver fails if it closes first.
    fn ping(self: Arc<Self>) -> Option<oneshot::Receiver<()>> {
        None
    }

    /// See [`Link::unsettled`](crate::transport::Link::unsettled).
    fn unsettled(&self, _queue: &str) -> usize {
        0
    }
}

/// The open channels of one connection.
#[derive(Default)]
pub(crate) struct ChannelRegistry {
    state: Mutex<State>,
    /// Wakes the driver task.
    waker: AtomicWaker,
}

#[derive(Default)]
struct State {
    /// Searched for every frame, which costs less than hashing.
    registered: BTreeMap<u16, Registered>,
    /// Channels with pending frames, oldest first.
    announced: VecDeque<u16>,
    /// Channels whose acks may wait for more.
    deferred: VecDeque<u16>,
    ended: Option<String>,
    active: bool,
    idle_watchdog: Option<Thread>,
}

struct Registered {
    channel: Arc<dyn Channel>,
    id: ChannelId,
    /// Whether to remove the channel once its pending frames are taken.
    closed: bool,
}

impl State {
    fn announce_deferred(&mut self) -> bool {
        let has_any = !self.deferred.is_empty();
        self.announced.append(&mut self.deferred);
        has_any
    }
}

impl ChannelRegistry {
    /// Adds a channel, or ends it if the connection has ended.
    pub(crate) fn register(&self, id: ChannelId, channel: Arc<dyn Channel>) {
        let reason = {
            let mut state = self.state.lock();
            let Some(reason) = state.ended.clone() else {
                let number = id.number();
                state.registered.insert(number, Registered { channel, id, closed: false });
                return;
            };
            reason
        };
        channel.end(&reason);
    }

    /// Records the broker's `channel.open-ok`.
    pub(super) fn mark_open(&self, number: u16) {
        if let Some(registered) = self.state.lock().registered.get_mut(&number) {
            registered.id.is_open = true;
        }
    }

    /// The number of registered channels that the broker has opened.
    pub(super) fn count_open(&self) -> usize {
        self.state
            .lock()
            .registered
            .values()
            .filter(|entry| entry.id.is_open && !entry.closed)
            .count()
    }

    /// Removes a channel that has no pending frames, and leaves it open for the next user.
    pub(crate) fn release_open(&self, number: u16) {
        let registered = self.state.lock().registered.remove(&number);
        if let Some(registered) = registered {
            registered.id.release_open();
        }
    }

    /// Starts a round trip on the first channel that can make one.
    pub(crate) fn ping(&self) -> Option<oneshot::Receiver<()>> {
        self.channels().into_iter().find_map(Channel::ping)
    }

    pub(crate) fn channels(&self) -> Vec<Arc<dyn Channel>> {
        self.state.lock().registered.values().map(|entry| Arc::clone(&entry.channel)).collect()
    }

    /// See [`ChannelId::mark_closing`].
    pub(crate) fn mark_closing(&self, number: u16) {
        if let Some(registered) = self.state.lock().registered.get(&number) {
            registered.id.mark_closing();
        }
    }

    /// Stops routing to a channel, and frees its number once its final frames are taken.
    pub(crate) fn unregister(&self, number: u16) {
        {
            let mut state = self.state.lock();
            let Some(registered) = state.registered.get_mut(&number) else { return };
            registered.closed = true;
            registered.id.mark_closing();
            // A concurrent `announce` might come too late.
            state.announced.push_back(number);
        }
        self.waker.wake();
    }

    /// Tells the driver that a channel has frames to write. Deferred acks precede them.
    pub(crate) fn announce(&self, number: u16) {
        self.notify(|state| {
            state.announce_deferred();
            state.announced.push_back(number);
        });
    }

    /// Tells the driver that a channel has acks, which may wait for more.
    pub(crate) fn defer(&self, number: u16) {
        self.notify(|state| state.deferred.push_back(number));
    }

    /// Ends the wait of all deferred acks. Returns whether there were any.
    pub(crate) fn announce_deferred(&self) -> bool {
        self.state.lock().announce_deferred()
    }

    fn notify(&self, update: impl FnOnce(&mut State)) {
        let watchdog = {
            let mut state = self.state.lock();
            update(&mut state);
            state.active = true;
            state.idle_watchdog.take()
        };
        self.waker.wake();
        if let Some(watchdog) = watchdog {
            watchdog.unpark();
        }
    }

    /// Tells every channel that the link has ended.
    pub(crate) fn end(&self, reason: &str) {
        let channels = {
            let mut state = self.state.lock();
            state.ended.get_or_insert_with(|| reason.to_owned());
            std::mem::take(&mut state.registered)
        };
        for Registered { channel, .. } in channels.into_values() {
            channel.end(reason);
        }
    }

    /// Registers the driver task to be woken by announcements.
    pub(crate) fn register_waker(&self, context: &Context<'_>) {
        self.waker.register(context.waker());
    }

    /// Moves all announced frames to `out`.
    pub(crate) fn take_outgoing(&self, out: &mut WriteBuffer) {
        loop {
            let (channel, left) = {
                let mut state = self.state.lock();
                let Some(number) = state.announced.pop_front() else { return };
                let Entry::Occupied(registered) = state.registered.entry(number) else { continue };
                let channel = Arc::clone(&registered.get().channel);
                (channel, registered.get().closed.then(|| registered.remove()))
            };
            channel.take_outgoing(out);
            // Frees the number only now, so that its next `channel.open` follows these frames.
            drop(left);
        }
    }

    /// Returns the open channel with this number.
    pub(crate) fn get(&self, number: u16) -> Option<Arc<dyn Channel>> {
        let state = self.state.lock();
        let registered = state.registered.get(&number)?;
        (!registered.closed).then(|| Arc::clone(&registered.channel))
    }

    pub(crate) fn wake_driver(&self) {
        self.waker.wake();
    }

    /// Returns whether frames were announced since the last call. If not, the next announcement
    /// unparks the calling thread.
    pub(crate) fn take_activity(&self) -> bool {
        let mut state = self.state.lock();
        state.idle_watchdog = (!state.active).then(thread::current);
        std::mem::take(&mut state.active)
    }
}
