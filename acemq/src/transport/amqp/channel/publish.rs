//! The publishing channel.
//!
//! A message is encoded on the caller's task and matched to its confirm by delivery tag. It is
//! always in exactly one list (waiting, held for an exchange check, suspect or in flight), so
//! ending the connection completes every publish.
//!
//! A broker that closes the channel does not name the offending message. After a 404, all exchanges
//! are checked again. After a size refusal, the messages over the stated limit fail. Otherwise the
//! unconfirmed messages are republished one at a time, and only the one that closes the channel
//! again fails.

mod confirms;
mod direct_reply;
mod exchanges;

use std::{
    collections::VecDeque,
    sync::{Arc, MutexGuard},
};

use bytes::BytesMut;
use tokio::{sync::oneshot, time::timeout};

use self::{
    confirms::{ConfirmWindow, Settled},
    direct_reply::Listener,
    exchanges::{Exchanges, Route, lose, refuse},
};
use super::declare;
use crate::{
    error::{Error, ErrorKind, Result},
    transport::{
        ConsumeEnd, LinkState, Properties, Publish, PublishFailure, ReplyStream,
        amqp::{
            connection::{handle::Connection, ids::ChannelId, registry::Channel},
            error,
            frame::{
                NOT_AMQP,
                buffer::WriteBuffer,
                decode::{self, Method, Payload},
                encode,
            },
            limits,
        },
    },
    util::sync::Mutex,
};

/// The reply code for a missing exchange.
const NOT_FOUND: u16 = 404;
/// Consecutive closes with nothing in flight that are tolerated before the connection is ended.
const IDLE_CLOSES: u32 = 3;

pub(crate) struct Publisher {
    connection: Arc<Connection>,
    number: u16,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    phase: Phase,
    /// Frames for the socket.
    out: WriteBuffer,
    window: ConfirmWindow,
    /// An empty vector, reused to avoid an allocation per confirm.
    spare: Vec<Settled>,
    /// Publishes waiting for the channel, in order.
    waiting: VecDeque<Publish>,
    /// Messages to republish one at a time.
    suspects: VecDeque<Publish>,
    /// Set while a suspect is in flight: whether it had been written before.
    isolated: Option<bool>,
    /// Whether exchanges were checked again since the last confirm.
    rechecked: bool,
    idle_closes: u32,
    /// The broker's `max_message_size`, once a refusal has stated it.
    body_max: usize,
    /// The caller of a `basic.qos` round trip.
    pong: Option<oneshot::Sender<()>>,
    exchanges: Exchanges,
    /// A return whose properties have not come yet.
    returned: Option<Return>,
    ready: Option<oneshot::Sender<()>>,
    /// The direct reply-to consumer.
    listener: Option<Listener>,
    /// Whether the driver knows that `out` has frames.
    announced: bool,
}

#[derive(Debug)]
enum Phase {
    /// The number counts how often the channel was opened.
    Opening(u64),
    Open(u64),
    Ended(String),
}

#[derive(Debug)]
struct Return {
    code: u16,
    reason: String,
    exchange: String,
    routing_key: String,
}

/// Work to do after releasing the lock.
#[derive(Default)]
struct Effects {
    settled: Vec<Settled>,
    check: Vec<String>,
    opening: Option<u64>,
    fail: Option<&'static str>,
}

impl Publisher {
    /// Opens the channel. The receiver completes once it is in confirm mode.
    pub(crate) fn start(
        connection: &Arc<Connection>,
        id: ChannelId,
    ) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (ready, is_ready) = oneshot::channel();
        let publisher = Arc::new(Self {
            connection: Arc::clone(connection),
            number: id.number(),
            state: Mutex::new(State {
                phase: Phase::Opening(1),
                out: WriteBuffer::default(),
                window: ConfirmWindow::default(),
                spare: Vec::new(),
                waiting: VecDeque::new(),
                suspects: VecDeque::new(),
                isolated: None,
                rechecked: false,
                idle_closes: 0,
                body_max: usize::MAX,
                pong: None,
                exchanges: Exchanges::default(),
                returned: None,
                ready: Some(ready),
                listener: None,
                announced: false,
            }),
        });
        connection.registry.register(id, Arc::clone(&publisher) as Arc<dyn Channel>);
        publisher.update(|state, _| publisher.open(&mut state.out.tail));
        (publisher, is_ready)
    }

    fn open(&self, out: &mut BytesMut) {
        encode::channel_open(out, self.number);
        encode::confirm_select(out, self.number);
    }

    pub(crate) fn publish(self: &Arc<Self>, publish: Publish) {
        match limits::check(
            &publish.message,
            self.connection.user.as_deref(),
            self.connection.limits,
        ) {
            Ok(()) => self.update(|state, effects| state.accept(publish, self, effects)),
            Err(error) => {
                publish.answer.complete(Err(PublishFailure::Refused(error)));
            }
        }
    }

    /// Starts consuming direct replies.
    pub(crate) async fn listen(self: &Arc<Self>) -> Result<Box<dyn ReplyStream>> {
        const WHAT: &str = "consume direct replies";
        let publisher = Arc::clone(self);
        let (listener, replies, has_begun) =
            Listener::new(move |tag| publisher.stop_listening(tag));
        let mut refused = None;
        self.update(|state, _| {
            refused = match (&state.phase, &state.listener) {
                (Phase::Ended(reason), _) => Some(error::lost(WHAT, reason)),
                (Phase::Opening(_), _) => Some(error::lost(WHAT, "the channel is being opened")),
                (Phase::Open(_), Some(_)) => Some(Error::new(
                    ErrorKind::Unsupported,
                    format!(
                        "cannot {WHAT}: another requester of this client already uses direct \
                         reply-to; share that requester, or use a reply queue"
                    ),
                )),
                (Phase::Open(_), None) => None,
            };
            if refused.is_none() {
                encode::consume_replies(&mut state.out.tail, self.number, &listener.tag);
                state.listener = Some(listener);
            }
        });
        if let Some(error) = refused {
            return Err(error);
        }
        match timeout(self.connection.step_timeout, has_begun).await {
            Ok(Ok(())) => Ok(Box::new(replies)),
            Ok(Err(_)) => Err(error::lost(WHAT, "the channel was closed")),
            Err(_elapsed) => Err(error::timed_out(WHAT, self.connection.step_timeout)),
        }
    }

    /// Cancels the direct reply consumer with this tag, if it is still active.
    fn stop_listening(self: &Arc<Self>, tag: &str) {
        self.update(|state, _| {
            if state.listener.as_ref().is_some_and(|listener| listener.tag == tag) {
                state.listener = None;
                encode::basic_cancel(&mut state.out.tail, self.number, tag);
            }
        });
    }

    fn exchange_checked(self: &Arc<Self>, exchange: String, answer: Result<bool>) {
        self.update(|state, effects| {
            for publish in state.exchanges.decide(exchange, answer, &mut effects.settled) {
                state.accept_known(publish, self, effects);
            }
        });
    }

    fn update(self: &Arc<Self>, update: impl FnOnce(&mut State, &mut Effects)) {
        let mut effects = Effects::default();
        let announce = {
            let mut state = self.lock();
            update(&mut state, &mut effects);
            let announce = !state.announced && !state.out.is_empty();
            state.announced |= announce;
            announce
        };
        if announce {
            self.connection.registry.announce(self.number);
        }
        for (answer, verdict) in effects.settled.drain(..) {
            answer.complete(verdict);
        }
        if effects.settled.capacity() > 0 {
            self.lock().spare = effects.settled;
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
        if matches!(self.lock().phase, Phase::Opening(now) if now == opening) {
            self.connection.end("the broker did not open the publishing channel in time");
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Accepts a validated message.
    fn accept(&mut self, publish: Publish, publisher: &Publisher, effects: &mut Effects) {
        match &self.phase {
            Phase::Ended(reason) => effects.settled.push(lose(publish, reason)),
            Phase::Open(_) if self.isolated.is_none() => self.route(publish, publisher, effects),
            Phase::Opening(_) | Phase::Open(_) => self.waiting.extend(self.exchanges.hold(publish)),
        }
    }

    fn route(&mut self, publish: Publish, publisher: &Publisher, effects: &mut Effects) {
        match self.exchanges.route(publish) {
            Route::Write(publish) => self.write(publish, publisher, effects),
            Route::Held => {}
            Route::Check(exchange) => effects.check.push(exchange),
        }
    }

    /// Accepts a message that has passed its exchange check.
    fn accept_known(&mut self, publish: Publish, publisher: &Publisher, effects: &mut Effects) {
        match &self.phase {
            Phase::Open(_) if self.isolated.is_none() => self.write(publish, publisher, effects),
            _ => self.waiting.push_back(publish),
        }
    }

    fn write(&mut self, publish: Publish, publisher: &Publisher, effects: &mut Effects) {
        if publish.message.body.len() > self.body_max {
            let error = limits::body_too_large(&publish.message, self.body_max);
            return effects.settled.push((publish.answer, Err(PublishFailure::Refused(error))));
        }
        let frame_max = publisher.connection.limits.frame_max;
        encode::publish(&mut self.out, publisher.number, &publish.message, frame_max);
        self.window.push(publish);
    }

    fn on_method(&mut self, method: Method<'_>, publisher: &Publisher, effects: &mut Effects) {
        match method {
            Method::SelectOk => {
                if let Phase::Opening(times) = self.phase {
                    self.phase = Phase::Open(times);
                }
                if let Some(ready) = self.ready.take() {
                    let _ = ready.send(());
                }
                self.resume(publisher, effects);
            }
            Method::Ack { tag, multiple } => self.settle((tag, multiple), true, publisher, effects),
            Method::Nack { tag, multiple } => {
                self.settle((tag, multiple), false, publisher, effects);
            }
            Method::Return { code, reason, exchange, routing_key } => {
                self.returned = Some(Return {
                    code,
                    reason: reason.into_owned(),
                    exchange: exchange.into_owned(),
                    routing_key: routing_key.into_owned(),
                });
            }
            Method::Close { code, text } => self.closed(code, &text, publisher, effects),
            Method::QosOk => {
                if let Some(pong) = self.pong.take() {
                    let _ = pong.send(());
                }
            }
            Method::ConsumeOk => {
                if let Some(listener) = &mut self.listener {
                    listener.begun();
                }
            }
            Method::Deliver { .. } => {
                if let Some(listener) = &mut self.listener {
                    listener.begin(method);
                }
            }
            Method::Cancel => self.end_replies(ConsumeEnd::CancelledByBroker),
            _ => {}
        }
    }

    /// Handles the content header of a returned message or a direct reply.
    fn on_content(&mut self, size: u64, properties: Properties) {
        match &mut self.listener {
            Some(listener) if self.returned.is_none() => listener.properties(size, properties),
            _ => self.take_return(&properties),
        }
    }

    fn end_replies(&mut self, end: ConsumeEnd) {
        if let Some(listener) = self.listener.take() {
            listener.end(end);
        }
    }

    fn take_return(&mut self, properties: &Properties) {
        if let Some(Return { code, reason, exchange, routing_key }) = self.returned.take() {
            let id = properties.message_id.as_deref().unwrap_or("");
            let failure = PublishFailure::Unroutable { code, reason };
            self.window.returned((id, &exchange, &routing_key), failure);
        }
    }

    fn settle(
        &mut self,
        (tag, multiple): (u64, bool),
        acked: bool,
        publisher: &Publisher,
        effects: &mut Effects,
    ) {
        if effects.settled.is_empty() {
            std::mem::swap(&mut effects.settled, &mut self.spare);
        }
        self.window.settle(tag, multiple, acked, &mut effects.settled);
        self.rechecked = false;
        self.idle_closes = 0;
        if self.isolated.is_some() && self.window.is_empty() {
            self.resume(publisher, effects);
        }
    }

    /// Publishes the next suspect, or all waiting messages if there is none.
    fn resume(&mut self, publisher: &Publisher, effects: &mut Effects) {
        while let Some(suspect) = self.suspects.pop_front() {
            self.isolated = Some(suspect.written);
            self.write(suspect, publisher, effects);
            if !self.window.is_empty() {
                return;
            }
        }
        self.isolated = None;
        for publish in std::mem::take(&mut self.waiting) {
            self.route(publish, publisher, effects);
        }
    }

    /// Reopens the channel under the same number after the broker closed it.
    fn closed(&mut self, code: u16, text: &str, publisher: &Publisher, effects: &mut Effects) {
        let (Phase::Opening(times) | Phase::Open(times)) = self.phase else { return };
        self.phase = Phase::Opening(times + 1);
        effects.opening = Some(times + 1);
        // Unsent frames belong to the closed channel.
        self.out.clear();
        encode::channel_close_ok(&mut self.out.tail, publisher.number);
        publisher.open(&mut self.out.tail);
        (self.returned, self.pong) = (None, None);
        self.body_max = error::stated_max_message_size(text).unwrap_or(self.body_max);
        self.end_replies(ConsumeEnd::Lost(format!("{text} ({code})")));
        self.exchanges.forget();
        let mut unanswered = self.window.take();
        if unanswered.is_empty() {
            self.idle_closes += 1;
            if self.idle_closes > IDLE_CLOSES {
                effects.fail = Some("the broker keeps closing the publishing channel");
            }
        } else if let Some(written) = self.isolated.take() {
            let suspects = unanswered.drain(..).map(|suspect| Publish { written, ..suspect });
            effects.settled.extend(suspects.map(|suspect| refuse_suspect(suspect, code, text)));
        } else if code == NOT_FOUND && !std::mem::replace(&mut self.rechecked, true)
            || unanswered.iter().any(|publish| publish.message.body.len() > self.body_max)
        {
            unanswered.extend(self.waiting.drain(..));
            self.waiting = unanswered.into();
        } else {
            self.suspects = unanswered.into();
        }
    }
}

impl Channel for Publisher {
    fn take_outgoing(&self, out: &mut WriteBuffer) {
        let mut state = self.lock();
        state.announced = false;
        state.window.written();
        out.append(&mut state.out);
    }

    fn incoming(self: Arc<Self>, kind: u8, payload: &[u8]) {
        match decode::read(kind, payload) {
            Some(Payload::Method(method)) => {
                self.update(|state, effects| state.on_method(method, &self, effects));
            }
            Some(Payload::Content { size, properties }) => {
                self.lock().on_content(size, properties);
            }
            Some(Payload::Body(part)) => {
                if let Some(listener) = &mut self.lock().listener {
                    listener.body(part);
                }
            }
            None => self.connection.end(NOT_AMQP),
        }
    }

    fn end(self: Arc<Self>, reason: &str) {
        self.update(|state, effects| {
            state.phase = Phase::Ended(reason.to_owned());
            state.out.clear();
            (state.ready, state.pong) = (None, None);
            state.end_replies(ConsumeEnd::Lost(reason.to_owned()));
            let left = state.window.take().into_iter();
            let left = left.chain(state.suspects.drain(..)).chain(state.waiting.drain(..));
            let left = left.chain(state.exchanges.take_held());
            effects.settled.extend(left.map(|publish| lose(publish, reason)));
        });
    }

    fn ping(self: Arc<Self>) -> Option<oneshot::Receiver<()>> {
        let mut answer = None;
        self.update(|state, _| {
            if !matches!(state.phase, Phase::Ended(_)) && state.pong.is_none() {
                let (sender, receiver) = oneshot::channel();
                encode::basic_qos(&mut state.out.tail, self.number, 0);
                (state.pong, answer) = (Some(sender), Some(receiver));
            }
        });
        answer
    }
}

/// Fails the message that was alone in flight when the channel closed.
fn refuse_suspect(suspect: Publish, code: u16, text: &str) -> Settled {
    match error::of_reply("", code, text).kind() {
        // The close is unrelated to the message, so its outcome is unknown.
        ErrorKind::Lost => lose(Publish { written: true, ..suspect }, text),
        // The first attempt may have succeeded before the exchange or permissions changed.
        kind @ (ErrorKind::NotFound | ErrorKind::Refused) => refuse(suspect, kind, text),
        kind => refuse(Publish { written: false, ..suspect }, kind, text),
    }
}

impl std::fmt::Debug for Publisher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Publisher").field("channel", &self.number).finish_non_exhaustive()
    }
}
