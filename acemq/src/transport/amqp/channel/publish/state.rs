//! The state machine of the publishing channel.
//!
//! A message is encoded on the caller's task and matched to its confirm by delivery tag. It is
//! always in exactly one list (waiting, held for an exchange check, suspect or in flight), so
//! ending the connection completes every publish.
//!
//! A broker that closes the channel does not name the offending message. After a 404, all exchanges
//! are checked again. After a size refusal, the messages over the stated limit fail. Otherwise the
//! unconfirmed messages are republished one at a time, and only the one that closes the channel
//! again fails.

use std::{collections::VecDeque, sync::Arc};

use tokio::{sync::oneshot, time::Instant};

use super::{
    confirms::{ConfirmWindow, Settled},
    direct_reply::Listener,
    exchanges::{Exchanges, RouteDecision, lose, refuse},
};
use crate::{
    error::{Error, ErrorKind, Result},
    transport::{
        ConsumeEnd, Outgoing, Properties, Publish, PublishFailure,
        amqp::{
            error,
            frame::{buffer::WriteBuffer, decode::Method, encode},
            limits,
        },
    },
};

/// The operation that errors of the direct reply consumer name.
pub(super) const LISTEN: &str = "consume direct replies";
/// The reply code for a missing exchange.
const NOT_FOUND: u16 = 404;
/// Consecutive closes with nothing in flight that are tolerated before the connection is ended.
const IDLE_CLOSES: u32 = 3;

#[derive(Debug)]
pub(super) struct State {
    number: u16,
    frame_max: usize,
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
pub(super) struct Effects {
    pub(super) settled: Vec<Settled>,
    pub(super) check: Vec<String>,
    pub(super) opening: Option<u64>,
    pub(super) fail: Option<&'static str>,
}

impl State {
    /// `ready` completes once the channel is in confirm mode.
    pub(super) fn new(number: u16, frame_max: usize, ready: oneshot::Sender<()>) -> Self {
        Self {
            number,
            frame_max,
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
        }
    }

    pub(super) fn open(&mut self) {
        encode::channel_open(&mut self.out.tail, self.number);
        encode::confirm_select(&mut self.out.tail, self.number);
    }

    /// Whether the channel is still being opened for the `opening`th time.
    pub(super) fn is_opening(&self, opening: u64) -> bool {
        matches!(self.phase, Phase::Opening(now) if now == opening)
    }

    /// Returns `true` once per run of frames, when the driver has to be notified of them.
    pub(super) fn announce(&mut self) -> bool {
        let announce = !self.announced && !self.out.is_empty();
        self.announced |= announce;
        announce
    }

    pub(super) fn take_outgoing(&mut self, out: &mut WriteBuffer) {
        self.announced = false;
        self.window.written();
        out.append(&mut self.out);
    }

    pub(super) fn last_confirm_ahead_of(&self, message: &Arc<Outgoing>) -> Option<Instant> {
        self.window.last_confirm_ahead_of(message)
    }

    /// Keeps an emptied [`Effects::settled`] for the next confirm.
    pub(super) fn recycle(&mut self, settled: Vec<Settled>) {
        self.spare = settled;
    }

    /// Starts the direct reply consumer.
    pub(super) fn listen(&mut self, listener: Listener) -> Result<()> {
        match (&self.phase, &self.listener) {
            (Phase::Ended(reason), _) => Err(error::lost(LISTEN, reason)),
            (Phase::Opening(_), _) => Err(error::lost(LISTEN, "the channel is being opened")),
            (Phase::Open(_), Some(_)) => Err(Error::new(
                ErrorKind::Unsupported,
                format!(
                    "cannot {LISTEN}: another requester of this client already uses direct \
                     reply-to; share that requester, or use a reply queue"
                ),
            )),
            (Phase::Open(_), None) => {
                encode::consume_replies(&mut self.out.tail, self.number, &listener.tag);
                self.listener = Some(listener);
                Ok(())
            }
        }
    }

    pub(super) fn stop_listening(&mut self, tag: &str) {
        if self.listener.as_ref().is_some_and(|listener| listener.tag == tag) {
            self.listener = None;
            encode::basic_cancel(&mut self.out.tail, self.number, tag);
        }
    }

    /// Starts a `basic.qos` round trip, unless one is in flight.
    pub(super) fn ping(&mut self) -> Option<oneshot::Receiver<()>> {
        if matches!(self.phase, Phase::Ended(_)) || self.pong.is_some() {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        encode::basic_qos(&mut self.out.tail, self.number, 0);
        self.pong = Some(sender);
        Some(receiver)
    }

    /// Fails every unconfirmed publish.
    pub(super) fn end(&mut self, reason: &str, effects: &mut Effects) {
        self.phase = Phase::Ended(reason.to_owned());
        self.out.clear();
        (self.ready, self.pong) = (None, None);
        self.end_replies(ConsumeEnd::Lost(reason.to_owned()));
        let left = self.window.take().into_iter();
        let left = left.chain(self.suspects.drain(..)).chain(self.waiting.drain(..));
        let left = left.chain(self.exchanges.take_held());
        effects.settled.extend(left.map(|publish| lose(publish, reason)));
    }

    /// Accepts a validated message.
    pub(super) fn accept(&mut self, publish: Publish, effects: &mut Effects) {
        match &self.phase {
            Phase::Ended(reason) => effects.settled.push(lose(publish, reason)),
            Phase::Open(_) if self.isolated.is_none() => self.route(publish, effects),
            Phase::Opening(_) | Phase::Open(_) => self.waiting.extend(self.exchanges.hold(publish)),
        }
    }

    fn route(&mut self, publish: Publish, effects: &mut Effects) {
        match self.exchanges.route(publish) {
            RouteDecision::Write(publish) => self.write(publish, effects),
            RouteDecision::Held => {}
            RouteDecision::Check(exchange) => effects.check.push(exchange),
        }
    }

    pub(super) fn exchange_checked(
        &mut self,
        exchange: String,
        answer: Result<bool>,
        effects: &mut Effects,
    ) {
        for publish in self.exchanges.decide(exchange, answer, &mut effects.settled) {
            self.accept_known(publish, effects);
        }
    }

    /// Accepts a message that has passed its exchange check.
    fn accept_known(&mut self, publish: Publish, effects: &mut Effects) {
        match &self.phase {
            Phase::Open(_) if self.isolated.is_none() => self.write(publish, effects),
            _ => self.waiting.push_back(publish),
        }
    }

    fn write(&mut self, publish: Publish, effects: &mut Effects) {
        if publish.message.body.len() > self.body_max {
            let error = limits::body_too_large(&publish.message, self.body_max);
            return effects.settled.push((publish.answer, Err(PublishFailure::Refused(error))));
        }
        encode::publish(&mut self.out, self.number, &publish.message, self.frame_max);
        self.window.push(publish);
    }

    pub(super) fn on_method(&mut self, method: Method<'_>, effects: &mut Effects) {
        match method {
            Method::SelectOk => {
                if let Phase::Opening(times) = self.phase {
                    self.phase = Phase::Open(times);
                }
                if let Some(ready) = self.ready.take() {
                    let _ = ready.send(());
                }
                self.resume(effects);
            }
            Method::Ack { tag, multiple } => self.settle((tag, multiple), true, effects),
            Method::Nack { tag, multiple } => {
                self.settle((tag, multiple), false, effects);
            }
            Method::Return { code, reason, exchange, routing_key } => {
                self.returned = Some(Return {
                    code,
                    reason: reason.into_owned(),
                    exchange: exchange.into_owned(),
                    routing_key: routing_key.into_owned(),
                });
            }
            Method::Close { code, text } => self.closed(code, &text, effects),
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
    pub(super) fn on_content(&mut self, size: u64, properties: Box<Properties>) {
        match &mut self.listener {
            Some(listener) if self.returned.is_none() => listener.properties(size, properties),
            _ => self.take_return(&properties),
        }
    }

    pub(super) fn on_body(&mut self, part: &[u8]) {
        if let Some(listener) = &mut self.listener {
            listener.body(part);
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

    fn settle(&mut self, (tag, multiple): (u64, bool), acked: bool, effects: &mut Effects) {
        if effects.settled.is_empty() {
            std::mem::swap(&mut effects.settled, &mut self.spare);
        }
        self.window.settle(tag, multiple, acked, &mut effects.settled);
        self.rechecked = false;
        self.idle_closes = 0;
        if self.isolated.is_some() && self.window.is_empty() {
            self.resume(effects);
        }
    }

    /// Publishes the next suspect, or all waiting messages if there is none.
    fn resume(&mut self, effects: &mut Effects) {
        while let Some(suspect) = self.suspects.pop_front() {
            self.isolated = Some(suspect.written);
            self.write(suspect, effects);
            if !self.window.is_empty() {
                return;
            }
        }
        self.isolated = None;
        for publish in std::mem::take(&mut self.waiting) {
            self.route(publish, effects);
        }
    }

    /// Reopens the channel under the same number after the broker closed it.
    fn closed(&mut self, code: u16, text: &str, effects: &mut Effects) {
        let (Phase::Opening(times) | Phase::Open(times)) = self.phase else { return };
        self.phase = Phase::Opening(times + 1);
        effects.opening = Some(times + 1);
        // Unsent frames belong to the closed channel.
        self.out.clear();
        encode::channel_close_ok(&mut self.out.tail, self.number);
        self.open();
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
