//! Synchronous requests. Each caller has a channel to itself, because a refusal closes the channel.
//!
//! A caller's requests are pipelined. RabbitMQ runs a channel's methods in order and ignores those
//! after a refusal, so the result is that of waiting for each reply. Spreading the requests over
//! channels instead could exceed the user's channel limit, which costs the connection.

use std::{
    collections::VecDeque,
    sync::{Arc, MutexGuard},
};

use bytes::BytesMut;
use tokio::{sync::oneshot, time::timeout};

use super::close_reason::CloseReason;
use crate::{
    error::{Error, Result},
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

type ReplySender = oneshot::Sender<Result<Reply, CloseReason>>;
type ReplyReceiver = oneshot::Receiver<Result<Reply, CloseReason>>;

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
            let (sender, reply) = oneshot::channel();
            let _guard = CloseOnDrop::start(&owner, id, [(request, sender)]);
            receive(reply, what).await
        })
        .await
}

/// Sends the requests with their actions, and waits for the replies, each under the step timeout. An
/// error comes with the position of its request.
pub(super) async fn call_all(
    connection: &Arc<Connection>,
    requests: Vec<(String, Request)>,
) -> Result<(), (usize, Error)> {
    let Some((first, _)) = requests.first() else { return Ok(()) };
    let id =
        connection.allocate_channel(Lifetime::Short, first).await.map_err(|error| (0, error))?;
    let with_reply = |(action, request)| {
        let (sender, reply) = oneshot::channel();
        ((request, sender), (action, reply))
    };
    let (requests, replies): (Vec<_>, Vec<(String, _)>) =
        requests.into_iter().map(with_reply).unzip();
    let _guard = CloseOnDrop::start(connection, id, requests);
    for (position, (action, reply)) in replies.into_iter().enumerate() {
        let received = connection.complete(action.clone(), receive(reply, action)).await;
        received.map_err(|error| (position, error))?;
    }
    Ok(())
}

async fn receive(reply: ReplyReceiver, action: String) -> Result<Reply> {
    reply.await.unwrap_or(Err(CloseReason::Closed)).map_err(|reason| reason.error(&action))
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

/// Closes the channel if its replies are no longer awaited.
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
    /// The unanswered requests, oldest first.
    Pending(VecDeque<ReplySender>),
    /// `true` once the driver has taken the `channel.close`.
    Closing(bool),
    /// The number was released.
    Done,
}

impl CloseOnDrop {
    fn start(
        connection: &Arc<Connection>,
        id: ChannelId,
        requests: impl IntoIterator<Item = (Request, ReplySender)>,
    ) -> Self {
        let mut out = BytesMut::new();
        if !id.is_open {
            encode::channel_open(&mut out, id.number());
        }
        let mut senders = VecDeque::new();
        for (request, sender) in requests {
            request.write(&mut out, id.number());
            senders.push_back(sender);
        }
        Self(RpcChannel::register(connection, id, State { out, stage: Stage::Pending(senders) }))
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

    /// Completes the oldest request, unless it has timed out. The last leaves the channel open for reuse.
    fn succeed(&self, reply: Reply) {
        let mut state = self.lock();
        let Stage::Pending(senders) = &mut state.stage else { return };
        if senders.len() > 1
            && let Some(sender) = senders.pop_front()
        {
            // The caller may have been cancelled.
            let _ = sender.send(Ok(reply));
            return;
        }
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
    /// Advances the stage and completes the oldest pending request.
    fn reply(&mut self, next: Stage, reply: Result<Reply, CloseReason>) {
        if let Stage::Pending(mut senders) = std::mem::replace(&mut self.stage, next)
            && let Some(sender) = senders.pop_front()
        {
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
