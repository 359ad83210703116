//! The state of a subscription's channel, and its incoming frames.

use std::{
    collections::VecDeque,
    fmt,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
    time::Duration,
};

use bytes::BytesMut;
use tokio::sync::oneshot;

use super::ledger::Ledger;
use crate::{
    transport::{
        ConsumeEnd, Delivery, QueueInfo, Subscription,
        amqp::{
            channel::close_reason::CloseReason,
            connection::{handle::Connection, ids::ChannelId, registry::Channel},
            error,
            frame::{
                NOT_AMQP,
                assembly::Assembly,
                buffer::WriteBuffer,
                decode::{self, Method, Payload},
                encode,
                request::Request,
            },
        },
    },
    util::sync::Mutex,
};

pub(super) struct SubscriptionChannel {
    pub(super) connection: Arc<Connection>,
    number: u16,
    pub(super) subscription: Subscription,
    /// Once false, the broker requeues all unsettled deliveries.
    open: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// Frames for the socket.
    pub(super) out: BytesMut,
    /// Whether the driver knows that it has to write `out` and the acks.
    announced: bool,
    pub(super) arrived: VecDeque<Delivery>,
    partial: Assembly,
    /// The task waiting for a delivery.
    pub(super) reader: Option<Waker>,
    /// Requests awaiting a reply, oldest first.
    pending: VecDeque<oneshot::Sender<()>>,
    /// Set when deliveries have stopped but the channel is still open.
    pub(super) cancelled: Option<ConsumeEnd>,
    /// Whether `channel.close` was queued.
    closing: bool,
    pub(super) closed: Option<CloseReason>,
    pub(super) ledger: Ledger,
    /// The tags of the consumers that the broker has not cancelled.
    pub(super) consumers: Vec<String>,
    /// The last consumer's prefetch.
    pub(super) prefetch: u16,
    /// The sum of all consumers' prefetches, which bounds the broker's unacknowledged deliveries.
    pub(super) credit: u64,
    /// Set once a cancel has completed.
    pub(super) drain: Option<Drain>,
    /// The last `queue.declare-ok`.
    queue: Option<QueueInfo>,
    /// See [`ConsumeChannel::ack_timeout`](crate::transport::ConsumeChannel::ack_timeout).
    ///
    /// From 4.3, RabbitMQ does not state its timeout, so this is the age of the oldest
    /// unacknowledged message. The consumer raises it to at least a minute.
    pub(super) ack_timeout: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Drain {
    /// How long the queue took to commit.
    pub(super) commit: Duration,
    /// The number of ack and nack frames sent before the cancel.
    pub(super) settled: u64,
}

/// A request awaiting its reply.
#[must_use]
pub(super) struct Pending(oneshot::Receiver<()>);

impl SubscriptionChannel {
    pub(super) fn start(
        connection: &Arc<Connection>,
        id: ChannelId,
        subscription: Subscription,
    ) -> Arc<Self> {
        let inner = Arc::new(Self {
            connection: Arc::clone(connection),
            number: id.number(),
            subscription,
            open: AtomicBool::new(true),
            state: Mutex::new(State { ledger: Ledger::new(id.number()), ..State::default() }),
        });
        if !id.is_open {
            encode::channel_open(&mut inner.lock().out, inner.number);
        }
        connection.registry.register(id, Arc::clone(&inner) as Arc<dyn Channel>);
        inner
    }

    /// Closes the channel and waits for the broker's answer.
    pub(super) async fn close(&self) -> Result<(), CloseReason> {
        let Pending(answer) = self.request(|state, number| {
            encode::channel_close(&mut state.out, number);
            // Any later frame on this channel would be a connection error.
            state.closing = true;
            self.open.store(false, Ordering::Release);
            self.connection.registry.mark_closing(number);
        })?;
        answer.await.map_err(|_| CloseReason::Closed)
    }

    /// Queues a request behind all earlier acks. Await it with [`reply`](Self::reply).
    pub(super) fn request(
        &self,
        request: impl FnOnce(&mut State, u16),
    ) -> Result<Pending, CloseReason> {
        let (sender, answer) = oneshot::channel();
        self.write(|state, number| {
            state.encode_acks();
            state.pending.push_back(sender);
            request(state, number);
        })?;
        Ok(Pending(answer))
    }

    /// Declares the queue passively on this channel, because opening another could exceed a channel
    /// limit. `None` if the broker might refuse, which would close this channel.
    pub(super) async fn inspect_queue(&self) -> Result<Option<QueueInfo>, CloseReason> {
        if self.connection.quirks.inspect_needs_configure {
            return Ok(None);
        }
        let inspect = Request::find_queue(&self.subscription.queue);
        self.reply(self.request(|state, number| inspect.write(&mut state.out, number))?).await?;
        Ok(self.lock().queue.take())
    }

    /// Queues a `basic.qos` that changes nothing.
    pub(super) fn request_qos(&self) -> Result<Pending, CloseReason> {
        self.request(|state, number| encode::basic_qos(&mut state.out, number, state.prefetch))
    }

    pub(super) async fn reply(&self, Pending(answer): Pending) -> Result<(), CloseReason> {
        answer.await.map_err(|_| self.lock().closed.clone().unwrap_or(CloseReason::Closed))
    }

    /// Queues frames unless the channel is closing or closed.
    pub(super) fn write(&self, write: impl FnOnce(&mut State, u16)) -> Result<(), CloseReason> {
        let mut state = self.lock_open()?;
        write(&mut state, self.number);
        self.announce(state);
        Ok(())
    }

    /// Queues acks unless the channel is closing or closed. A few may wait for more.
    pub(super) fn write_acks(&self, tags: &[u64]) -> Result<(), CloseReason> {
        let mut state = self.lock_open()?;
        let State { ledger, out, prefetch, .. } = &mut *state;
        let is_deferred = ledger.has_acks();
        tags.iter().for_each(|tag| ledger.ack(out, *tag));
        if ledger.is_due(*prefetch) || !out.is_empty() {
            self.announce(state);
        } else if !is_deferred {
            drop(state);
            self.connection.registry.defer(self.number);
        }
        Ok(())
    }

    fn lock_open(&self) -> Result<MutexGuard<'_, State>, CloseReason> {
        let state = self.lock();
        match &state.closed {
            Some(closed) => Err(closed.clone()),
            None if state.closing => Err(CloseReason::Closed),
            None => Ok(state),
        }
    }

    fn announce(&self, mut state: MutexGuard<'_, State>) {
        if !std::mem::replace(&mut state.announced, true) {
            drop(state);
            self.connection.registry.announce(self.number);
        }
    }

    fn on_method(self: &Arc<Self>, method: Method<'_>) {
        match method {
            Method::Deliver { tag, .. } => {
                let mut state = self.lock();
                state.ledger.delivered(tag);
                state.partial.begin(method);
            }
            Method::QosOk | Method::ConsumeOk => self.lock().answer(),
            Method::Queue { name, messages, consumers } => {
                let name = name.into_owned();
                let messages = messages.into();
                let mut state = self.lock();
                state.queue = Some(QueueInfo { name, messages, consumers });
                state.answer();
            }
            Method::CloseOk => {
                self.lock().answer();
                // Keeps `out`, which may hold the reply to a crossed close.
                self.finish(CloseReason::Closed, |_| {});
            }
            Method::CancelOk { consumer_tag } => {
                let mut state = self.lock();
                state.consumers.retain(|tag| *tag != consumer_tag);
                if state.consumers.is_empty() {
                    state.cancelled.get_or_insert(ConsumeEnd::Cancelled);
                }
                state.answer();
                state.wake();
            }
            Method::Cancel => {
                let mut state = self.lock();
                state.cancelled.get_or_insert(ConsumeEnd::CancelledByBroker);
                if self.connection.quirks.cancels_on_ack_timeout {
                    state.ack_timeout = state.ledger.oldest_age();
                }
                state.wake();
            }
            Method::Close { code, text } => self.closed(code, text.into_owned()),
            _ => {}
        }
    }

    fn closed(self: &Arc<Self>, code: u16, text: String) {
        let mut state = self.lock();
        if state.closing && !state.announced {
            // The closes crossed, so the broker still replies to ours.
            encode::channel_close_ok(&mut state.out, self.number);
            state.announced = true;
            // That reply can get lost, so callers do not wait for it.
            state.pending.clear();
            drop(state);
            self.connection.registry.announce(self.number);
            let channel = Arc::clone(self);
            return self
                .connection
                .after_crossed_close(move || channel.finish(CloseReason::Closed, |_| {}));
        }
        if error::is_ack_timeout(&text) {
            state.ack_timeout =
                error::stated_ack_timeout(&text).or_else(|| state.ledger.oldest_age());
        }
        drop(state);
        let closed = CloseReason::ClosedByBroker { code, text };
        self.finish(closed, |out| {
            // Unsent frames belong to the closed channel.
            out.clear();
            encode::channel_close_ok(out, self.number);
        });
    }

    /// Marks the channel closed, keeping the first reason. `final_frames` edits the unsent output.
    fn finish(&self, closed: CloseReason, final_frames: impl FnOnce(&mut BytesMut)) {
        self.open.store(false, Ordering::Release);
        {
            let mut state = self.lock();
            if state.closed.is_some() {
                return;
            }
            state.closed = Some(closed);
            state.partial.clear();
            state.ledger.clear();
            state.arrived.clear();
            state.pending.clear();
            final_frames(&mut state.out);
            // Before waking the reader, which may resubscribe immediately.
            self.connection.registry.mark_closing(self.number);
            state.wake();
        }
        self.connection.registry.unregister(self.number);
    }

    /// Tells the allocator that this channel number will be free soon.
    pub(super) fn mark_closing(&self) {
        let state = self.lock();
        // After the close, the number may belong to another channel.
        if state.closed.is_none() {
            self.connection.registry.mark_closing(self.number);
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// See [`Ledger::encode_acks`].
    pub(super) fn encode_acks(&mut self) -> u64 {
        self.ledger.encode_acks(&mut self.out)
    }

    fn answer(&mut self) {
        if let Some(pending) = self.pending.pop_front() {
            let _ = pending.send(());
        }
    }

    fn wake(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    fn take(&mut self, delivery: Option<Delivery>) {
        if let Some(delivery) = delivery.filter(|_| !self.closing) {
            self.arrived.push_back(delivery);
            self.wake();
        }
    }
}

impl Channel for SubscriptionChannel {
    fn unsettled(&self, queue: &str) -> usize {
        if self.subscription.queue == queue { self.lock().ledger.unsettled() } else { 0 }
    }

    fn take_outgoing(&self, out: &mut WriteBuffer) {
        let mut state = self.lock();
        state.announced = false;
        state.encode_acks();
        out.append_frames(&mut state.out);
    }

    fn incoming(self: Arc<Self>, kind: u8, payload: &[u8]) {
        match decode::read(kind, payload) {
            Some(Payload::Method(method)) => self.on_method(method),
            Some(Payload::Content { size, properties }) => {
                let mut state = self.lock();
                let whole = state.partial.properties(size, properties);
                state.take(whole);
            }
            Some(Payload::Body(part)) => {
                let mut state = self.lock();
                let whole = state.partial.body(part);
                state.take(whole);
            }
            None => self.connection.end(NOT_AMQP),
        }
    }

    fn end(self: Arc<Self>, reason: &str) {
        self.finish(CloseReason::Link(reason.to_owned()), BytesMut::clear);
    }

    fn ping(self: Arc<Self>) -> Option<oneshot::Receiver<()>> {
        // An earlier request may be waiting for an unavailable queue.
        let is_free = self.lock().pending.is_empty();
        is_free.then(|| self.request_qos().ok())?.map(|Pending(answer)| answer)
    }
}

impl fmt::Debug for SubscriptionChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AmqpConsume")
            .field("queue", &self.subscription.queue)
            .field("channel", &self.number)
            .finish_non_exhaustive()
    }
}
