//! Synchronous requests. Each has a channel to itself, because a refusal closes the channel.

use std::sync::{Arc, MutexGuard};

use bytes::BytesMut;
use tokio::{sync::oneshot, time::timeout};

use super::close_reason::CloseReason;
use crate::{
    error::Result,
    transport::{
        QueueInfo,
        amqp::{
            connection::{
                handle::Connection,
                ids::{ChannelId, IDLE_TIMEOUT, Lifetime},
                registry::Channel,
            },
            frame::{
                NOT_AMQP,
                buffer::WriteBuffer,
                decode::{self, Method, Payload},
                encode,
                request::Request,
            },
        },
    },
    util::sync::Mutex,
};

/// A successful reply.
#[derive(Debug)]
pub(super) enum Reply {
    Done,
    Queue(QueueInfo),
    Purged(u64),
}

/// Sends one request and waits for its reply.
pub(super) async fn call(
    connection: &Arc<Connection>,
    action: String,
    request: Request,
) -> Result<Reply> {
    let owner = Arc::clone(connection);
    let what = action.clone();
    connection
        .complete(action, async move {
            let id = owner.allocate_channel(Lifetime::Short, &what).await?;
            let (_guard, reply) = CloseOnDrop::start(&owner, id, &request);
            reply.await.unwrap_or(Err(CloseReason::Closed)).map_err(|reason| reason.error(&what))
        })
        .await
}

/// Closes a channel that was not reused in time.
async fn close_idle(connection: Arc<Connection>) {
    if timeout(IDLE_TIMEOUT, connection.ended()).await.is_err()
        && let Some(id) = connection.ids.take_expired()
    {
        let mut out = BytesMut::new();
        encode::channel_close(&mut out, id.number());
        RpcChannel::register(&connection, id, State { out, stage: Stage::Closing(false) });
    }
}

/// Closes the channel if the request times out.
struct CloseOnDrop(Arc<RpcChannel>);

struct RpcChannel {
    connection: Arc<Connection>,
    number: u16,
    state: Mutex<State>,
}

struct State {
    /// Frames for the socket.
    out: BytesMut,
    stage: Stage,
}

enum Stage {
    Pending(oneshot::Sender<Result<Reply, CloseReason>>),
    /// `true` once the driver has taken the `channel.close`.
    Closing(bool),
    /// The number was released.
    Done,
}

impl CloseOnDrop {
    fn start(
        connection: &Arc<Connection>,
        id: ChannelId,
        request: &Request,
    ) -> (Self, oneshot::Receiver<Result<Reply, CloseReason>>) {
        let (sender, reply) = oneshot::channel();
        let mut out = BytesMut::new();
        if !id.is_open {
            encode::channel_open(&mut out, id.number());
        }
        request.write(&mut out, id.number());
        let state = State { out, stage: Stage::Pending(sender) };
        (Self(RpcChannel::register(connection, id, state)), reply)
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        let channel = &self.0;
        {
            let mut state = channel.lock();
            let Stage::Pending(_) = state.stage else { return };
            state.stage = Stage::Closing(false);
            encode::channel_close(&mut state.out, channel.number);
        }
        channel.connection.registry.announce(channel.number);
    }
}

impl RpcChannel {
    fn register(connection: &Arc<Connection>, id: ChannelId, state: State) -> Arc<Self> {
        let number = id.number();
        let state = Mutex::new(state);
        let channel = Arc::new(Self { connection: Arc::clone(connection), number, state });
        connection.registry.register(id, Arc::clone(&channel) as Arc<dyn Channel>);
        connection.registry.announce(number);
        channel
    }

    /// Completes the request, unless it has timed out, and leaves the channel open for reuse.
    fn succeed(&self, reply: Reply) {
        let mut state = self.lock();
        let Stage::Pending(_) = state.stage else { return };
        // Before waking the caller, whose next request would otherwise open a second channel.
        self.connection.registry.release_open(self.number);
        state.reply(Stage::Done, Ok(reply));
        drop(state);
        self.connection.spawn(close_idle(Arc::clone(&self.connection)));
    }

    fn closed(self: &Arc<Self>, code: u16, text: String) {
        let mut state = self.lock();
        let crossed = matches!(state.stage, Stage::Closing(true));
        if !crossed {
            // Unsent frames belong to the closed channel.
            state.out.clear();
            state.reply(Stage::Done, Err(CloseReason::ClosedByBroker { code, text }));
        }
        encode::channel_close_ok(&mut state.out, self.number);
        drop(state);
        if crossed {
            // The broker still replies to our close.
            self.connection.registry.announce(self.number);
            let channel = Arc::clone(self);
            self.connection.after_crossed_close(move || channel.finish(CloseReason::Closed));
        } else {
            self.connection.registry.unregister(self.number);
        }
    }

    fn finish(&self, reason: CloseReason) {
        {
            let mut state = self.lock();
            // The number may already belong to another channel.
            if let Stage::Done = state.stage {
                return;
            }
            state.reply(Stage::Done, Err(reason));
        }
        self.connection.registry.unregister(self.number);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Advances the stage and completes the request if it is pending.
    fn reply(&mut self, next: Stage, reply: Result<Reply, CloseReason>) {
        if let Stage::Pending(sender) = std::mem::replace(&mut self.stage, next) {
            // The caller may have been cancelled.
            let _ = sender.send(reply);
        }
    }
}

impl Channel for RpcChannel {
    fn take_outgoing(&self, out: &mut WriteBuffer) {
        let mut state = self.lock();
        if let Stage::Closing(written) = &mut state.stage {
            *written = true;
        }
        out.append_frames(&mut state.out);
    }

    fn incoming(self: Arc<Self>, kind: u8, payload: &[u8]) {
        match decode::read(kind, payload) {
            Some(Payload::Method(Method::Done | Method::QosOk)) => self.succeed(Reply::Done),
            Some(Payload::Method(Method::Queue { name, messages, consumers })) => {
                let name = name.into_owned();
                let messages = messages.into();
                self.succeed(Reply::Queue(QueueInfo { name, messages, consumers }));
            }
            Some(Payload::Method(Method::Purged { messages })) => {
                self.succeed(Reply::Purged(messages.into()));
            }
            Some(Payload::Method(Method::Close { code, text })) => {
                self.closed(code, text.into_owned());
            }
            Some(Payload::Method(Method::CloseOk)) => self.finish(CloseReason::Closed),
            Some(_) => {}
            None => self.connection.end(NOT_AMQP),
        }
    }

    fn end(self: Arc<Self>, reason: &str) {
        self.finish(CloseReason::Link(reason.to_owned()));
    }
}
