//! The publishing channel.
//!
//! [`State`] tracks each message until its confirm, without I/O. This file connects it to the
//! driver, and runs its exchange checks and timeouts.

mod confirms;
mod direct_reply;
mod exchanges;
mod state;

use std::sync::{Arc, MutexGuard};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use self::{
    direct_reply::Listener,
    state::{Effects, LISTEN, State},
};
use super::declare;
use crate::{
    error::Result,
    transport::{
        LinkState, Outgoing, Publish, PublishFailure, ReplyStream,
        amqp::{
            connection::{handle::Connection, ids::ChannelId, registry::Channel},
            error,
            frame::{
                NOT_AMQP,
                buffer::WriteBuffer,
                decode::{self, Payload},
            },
            limits,
        },
    },
    util::sync::Mutex,
};

pub(crate) struct PublishChannel {
    connection: Arc<Connection>,
    number: u16,
    state: Mutex<State>,
}

impl PublishChannel {
    /// Opens the channel. The receiver completes once it is in confirm mode.
    pub(crate) fn start(
        connection: &Arc<Connection>,
        id: ChannelId,
    ) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (ready, is_ready) = oneshot::channel();
        let publisher = Arc::new(Self {
            connection: Arc::clone(connection),
            number: id.number(),
            state: Mutex::new(State::new(id.number(), connection.limits.frame_max, ready)),
        });
        connection.registry.register(id, Arc::clone(&publisher) as Arc<dyn Channel>);
        publisher.update(|state, _| state.open());
        (publisher, is_ready)
    }

    pub(crate) fn publish(self: &Arc<Self>, publish: Publish) {
        match limits::check(
            &publish.message,
            self.connection.user.as_deref(),
            self.connection.limits,
        ) {
            Ok(()) => self.update(|state, effects| state.accept(publish, effects)),
            Err(error) => {
                publish.answer.complete(Err(PublishFailure::Refused(error)));
            }
        }
    }

    pub(crate) fn last_confirm_ahead_of(&self, message: &Arc<Outgoing>) -> Option<Instant> {
        self.lock().last_confirm_ahead_of(message)
    }

    /// Starts consuming direct replies.
    pub(crate) async fn listen(self: &Arc<Self>) -> Result<Box<dyn ReplyStream>> {
        let publisher = Arc::clone(self);
        let (listener, replies, has_begun) =
            Listener::new(move |tag| publisher.stop_listening(tag));
        self.update(|state, _| state.listen(listener))?;
        match timeout(self.connection.step_timeout, has_begun).await {
            Ok(Ok(())) => Ok(Box::new(replies)),
            Ok(Err(_)) => Err(error::lost(LISTEN, "the channel was closed")),
            Err(_elapsed) => Err(error::timed_out(LISTEN, self.connection.step_timeout)),
        }
    }

    /// Cancels the direct reply consumer with this tag, if it is still active.
    fn stop_listening(self: &Arc<Self>, tag: &str) {
        self.update(|state, _| state.stop_listening(tag));
    }

    fn exchange_checked(self: &Arc<Self>, exchange: String, answer: Result<bool>) {
        self.update(|state, effects| state.exchange_checked(exchange, answer, effects));
    }

    /// Changes the state, and performs its effects after releasing the lock.
    fn update<T>(self: &Arc<Self>, update: impl FnOnce(&mut State, &mut Effects) -> T) -> T {
        let mut effects = Effects::default();
        let (output, announce) = {
            let mut state = self.lock();
            (update(&mut state, &mut effects), state.announce())
        };
        if announce {
            self.connection.registry.announce(self.number);
        }
        for (answer, verdict) in effects.settled.drain(..) {
            answer.complete(verdict);
        }
        if effects.settled.capacity() > 0 {
            self.lock().recycle(effects.settled);
        }
        for exchange in effects.check {
            let publisher = Arc::clone(self);
            self.connection.spawn(async move {
                let connection = &publisher.connection;
                let _probing = connection.probing.lock().await;
                let answer = declare::exchange_exists(connection, exchange.clone()).await;
                publisher.exchange_checked(exchange, answer);
            });
        }
        if let Some(opening) = effects.opening {
            self.connection.spawn(Arc::clone(self).expect_open(opening));
        }
        if let Some(reason) = effects.fail {
            self.connection.end(reason);
        }
        output
    }

    /// Ends the connection if the channel does not reopen in time. Time spent blocked is excluded.
    async fn expect_open(self: Arc<Self>, opening: u64) {
        let mut link = self.connection.state.subscribe();
        let in_time = async {
            let is_read = |state: &LinkState| !matches!(state, LinkState::Blocked { .. });
            while link.wait_for(is_read).await.is_ok()
                && timeout(self.connection.step_timeout, link.changed()).await.is_ok()
            {}
        };
        tokio::select! {
            () = in_time => {}
            _ = self.connection.ended() => return,
        }
        if self.lock().is_opening(opening) {
            self.connection.end("the broker did not open the publishing channel in time");
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Channel for PublishChannel {
    fn take_outgoing(&self, out: &mut WriteBuffer) {
        self.lock().take_outgoing(out);
    }

    fn incoming(self: Arc<Self>, kind: u8, payload: &[u8]) {
        match decode::read(kind, payload) {
            Some(Payload::Method(method)) => {
                self.update(|state, effects| state.on_method(method, effects));
            }
            Some(Payload::Content { size, properties }) => {
                self.lock().on_content(size, properties);
            }
            Some(Payload::Body(part)) => self.lock().on_body(part),
            None => self.connection.end(NOT_AMQP),
        }
    }

    fn end(self: Arc<Self>, reason: &str) {
        self.update(|state, effects| state.end(reason, effects));
    }

    fn ping(self: Arc<Self>) -> Option<oneshot::Receiver<()>> {
        self.update(|state, _| state.ping())
    }
}

impl std::fmt::Debug for PublishChannel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PublishChannel").field("channel", &self.number).finish_non_exhaustive()
    }
}
