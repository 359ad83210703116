//! Direct reply-to: replies arrive on the publishing channel, without a queue.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, MutexGuard},
    task::{Context, Poll, Waker},
};

use tokio::sync::oneshot;

use crate::{
    transport::{
        ConsumeEnd, ConsumeEvent, Delivery, Properties, ReplyStream, Settler,
        amqp::frame::{assembly::Assembly, decode::Method},
    },
    util::sync::Mutex,
};

/// Assembles replies and puts them in the inbox.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) tag: String,
    arriving: Assembly,
    inbox: Arc<Inbox>,
    begun: Option<oneshot::Sender<()>>,
}

/// Unread replies.
#[derive(Debug, Default)]
struct Inbox(Mutex<Arrived>);

#[derive(Debug, Default)]
struct Arrived {
    replies: VecDeque<Delivery>,
    end: Option<ConsumeEnd>,
    reader: Option<Waker>,
}

impl Listener {
    /// The receiver completes on `basic.consume-ok`. `cancel` runs when the stream is dropped.
    pub(super) fn new(
        cancel: impl Fn(&str) + Send + 'static,
    ) -> (Self, DirectReplies, oneshot::Receiver<()>) {
        let (begun, has_begun) = oneshot::channel();
        let tag = format!("acemq-{}", uuid::Uuid::new_v4());
        let inbox = Arc::default();
        let replies =
            DirectReplies { cancel: Box::new(cancel), tag: tag.clone(), inbox: Arc::clone(&inbox) };
        let listener = Self { tag, arriving: Assembly::default(), inbox, begun: Some(begun) };
        (listener, replies, has_begun)
    }

    pub(super) fn begun(&mut self) {
        if let Some(begun) = self.begun.take() {
            // The caller may have been cancelled.
            let _ = begun.send(());
        }
    }

    pub(super) fn begin(&mut self, method: Method<'_>) {
        self.arriving.begin(method);
    }

    pub(super) fn properties(&mut self, size: u64, properties: Box<Properties>) {
        let whole = self.arriving.properties(size, properties);
        self.inbox.take(whole);
    }

    pub(super) fn body(&mut self, part: &[u8]) {
        let whole = self.arriving.body(part);
        self.inbox.take(whole);
    }

    pub(super) fn end(self, end: ConsumeEnd) {
        let mut arrived = self.inbox.lock();
        arrived.end = Some(end);
        arrived.wake();
    }
}

impl Inbox {
    fn take(&self, reply: Option<Delivery>) {
        if let Some(reply) = reply {
            let mut arrived = self.lock();
            arrived.replies.push_back(reply);
            arrived.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Arrived> {
        self.0.lock()
    }
}

/// The broker acknowledges direct replies itself.
impl Settler for Inbox {
    fn is_open(&self) -> bool {
        self.lock().end.is_none()
    }

    fn ack(&self, _: u64) -> bool {
        self.is_open()
    }

    fn nack(&self, _: u64, _: bool) -> bool {
        self.is_open()
    }
}

impl Arrived {
    fn wake(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

/// The stream of replies. Dropping it cancels the consumer.
pub(super) struct DirectReplies {
    cancel: Box<dyn Fn(&str) + Send>,
    tag: String,
    inbox: Arc<Inbox>,
}

impl ReplyStream for DirectReplies {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<ConsumeEvent> {
        let mut arrived = self.inbox.lock();
        if let Some(reply) = arrived.replies.pop_front() {
            return Poll::Ready(ConsumeEvent::Delivery(reply));
        }
        if let Some(end) = &arrived.end {
            return Poll::Ready(ConsumeEvent::Ended(end.clone()));
        }
        arrived.reader = Some(context.waker().clone());
        Poll::Pending
    }

    fn settler(&self) -> Arc<dyn Settler> {
        Arc::clone(&self.inbox) as Arc<dyn Settler>
    }
}

impl Drop for DirectReplies {
    fn drop(&mut self) {
        (self.cancel)(&self.tag);
    }
}

impl fmt::Debug for DirectReplies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DirectReplies").field("tag", &self.tag).finish_non_exhaustive()
    }
}
