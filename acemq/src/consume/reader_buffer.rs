//! The handler behind [`Deliveries`](super::Deliveries), and the messages that wait for its reader.
//!
//! The consumer has one slot. The handler buffers its message before it releases that slot, which
//! keeps the order, and then waits for the reader's answer. Only the time after the reader has taken a
//! message counts against the broker's consumer timeout.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::Duration,
};

use futures_util::task::AtomicWaker;
use tokio::{sync::oneshot, task::unconstrained, time::Instant};
use tracing::Span;

use crate::{
    handler::{Invoke, Job, Message, Received, Verdict, outlast_broker},
    runtime::Condition,
    transport::Settler,
    util::{counted, sync::Mutex},
};

/// A reader that holds up messages and settles none for this long counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(60);

/// The consumer's view of a [`Buffer`], without the payload's type.
pub(crate) trait ReaderBuffer: Send + Sync {
    /// Accepts messages, because the consumer is subscribed.
    fn open(&self);

    /// Notes a delivery that is about to be decoded, so that a withdrawal requeues it in its place.
    fn begin_decoding(&self, settler: &Arc<dyn Settler>, tag: u64);

    /// Takes that note back. Returns `true` if the delivery was withdrawn, and must not be settled.
    fn end_decoding(&self, settler: &Arc<dyn Settler>, tag: u64) -> bool;

    /// Requeues the unread and undecoded messages in order, and accepts none until it is opened
    /// again. Returns whether there were any.
    fn withdraw(&self) -> bool;

    /// Ends the stream. The unread messages are left to the closing channel.
    fn end(&self);

    /// Whether the reader has dropped its stream without a shutdown, as after an error.
    fn is_abandoned(&self) -> bool;

    /// Degraded if the reader has stalled. `prefetch` is the one in effect.
    fn condition(&self, prefetch: u16) -> Option<Condition>;
}

/// What has happened to a buffered message.
pub(super) enum Answer {
    Acknowledged,
    Failed {
        verdict: Verdict,
        precedes_shutdown: bool,
    },
    Requeued,
    Dropped {
        by_panic: bool,
    },
    /// It was unread, and has been nacked.
    Withdrawn,
    /// While it was unread, the reader has used up the consumer timeout on its earlier delivery.
    TimedOut,
}

pub(super) struct Unread<T> {
    pub(super) message: Message<T>,
    /// Dropping it returns the message, as the end of a cancelled handler does.
    pub(super) answer: oneshot::Sender<Answer>,
    pub(super) span: Span,
    read_at: Arc<OnceLock<Instant>>,
    settler: Arc<dyn Settler>,
    is_suspect: bool,
}

struct Decoding {
    settler: Arc<dyn Settler>,
    tag: u64,
    is_withdrawn: bool,
}

pub(super) struct Buffer<T> {
    state: Mutex<State<T>>,
    reader: AtomicWaker,
}

struct State<T> {
    intake: Intake,
    is_abandoned: bool,
    /// The deliveries behind the unread ones. With one slot, there is normally at most one.
    decoding: Vec<Decoding>,
    /// Bounded by the prefetch.
    unread: VecDeque<Unread<T>>,
    /// The messages that await an answer, read or not.
    unanswered: usize,
    /// The last answer, or the last arrival at a reader that had read everything.
    progressed_at: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Intake {
    Open,
    Suspended,
    Ended,
}

impl<T> State<T> {
    /// An ended stream stays ended.
    fn set_intake(&mut self, intake: Intake) {
        if self.intake != Intake::Ended {
            self.intake = intake;
        }
    }

    fn end_decoding(&mut self, settler: &Arc<dyn Settler>, tag: u64) -> bool {
        let is_same = |it: &Decoding| it.tag == tag && Arc::ptr_eq(&it.settler, settler);
        let index = self.decoding.iter().position(is_same);
        index.is_some_and(|index| self.decoding.remove(index).is_withdrawn)
    }
}

impl<T> Buffer<T> {
    pub(super) fn new() -> Self {
        let state = State {
            intake: Intake::Suspended,
            is_abandoned: false,
            decoding: Vec::new(),
            unread: VecDeque::new(),
            unanswered: 0,
            progressed_at: Instant::now(),
        };
        Self { state: Mutex::new(state), reader: AtomicWaker::new() }
    }

    pub(super) fn poll_take(&self, context: &Context<'_>) -> Poll<Option<Unread<T>>> {
        let mut state = self.state.lock();
        let next = state.unread.pop_front();
        if next.is_none() && state.intake != Intake::Ended {
            // Under the lock, so that the next change wakes this waker.
            self.reader.register(context.waker());
            return Poll::Pending;
        }
        if let Some(unread) = &next {
            unread.read_at.get_or_init(Instant::now);
        }
        Poll::Ready(next)
    }

    pub(super) fn abandon(&self) {
        self.state.lock().is_abandoned = true;
    }

    /// Fails if the message would follow a withdrawal.
    fn add(&self, unread: Unread<T>, tag: u64) -> Result<(), Verdict> {
        let mut state = self.state.lock();
        if state.end_decoding(&unread.settler, tag) {
            return Err(Verdict::Withdrawn);
        }
        if state.intake != Intake::Open || !unread.settler.is_open() {
            return Err(Verdict::Returned);
        }
        if state.unread.is_empty() {
            state.progressed_at = Instant::now();
        }
        state.unanswered += 1;
        // A suspect goes first, because any crash while it waits counts against it.
        if unread.is_suspect {
            state.unread.push_front(unread);
        } else {
            state.unread.push_back(unread);
        }
        drop(state);
        self.reader.wake();
        Ok(())
    }

    fn record_answer(&self) {
        let mut state = self.state.lock();
        state.unanswered -= 1;
        state.progressed_at = Instant::now();
    }
}

impl<T: Send> ReaderBuffer for Buffer<T> {
    fn open(&self) {
        self.state.lock().set_intake(Intake::Open);
    }

    fn begin_decoding(&self, settler: &Arc<dyn Settler>, tag: u64) {
        let decoding = Decoding { settler: Arc::clone(settler), tag, is_withdrawn: false };
        self.state.lock().decoding.push(decoding);
    }

    fn end_decoding(&self, settler: &Arc<dyn Settler>, tag: u64) -> bool {
        self.state.lock().end_decoding(settler, tag)
    }

    fn withdraw(&self) -> bool {
        let mut state = self.state.lock();
        state.set_intake(Intake::Suspended);
        let unread = std::mem::take(&mut state.unread);
        let mut undecoded = Vec::new();
        for decoding in state.decoding.iter_mut().filter(|decoding| !decoding.is_withdrawn) {
            decoding.is_withdrawn = true;
            undecoded.push((Arc::clone(&decoding.settler), decoding.tag));
        }
        // A payload's destructor is user code, so it runs outside the lock.
        drop(state);
        let had_any = !unread.is_empty() || !undecoded.is_empty();
        // Their workers would nack them in any order. A suspect's worker requeues it by a copy.
        for unread in unread.into_iter().filter(|unread| !unread.is_suspect) {
            unread.settler.nack(unread.message.received().tag, true);
            let _ = unread.answer.send(Answer::Withdrawn);
        }
        for (settler, tag) in undecoded {
            settler.nack(tag, true);
        }
        had_any
    }

    fn end(&self) {
        let mut state = self.state.lock();
        state.set_intake(Intake::Ended);
        let _unread = std::mem::take(&mut state.unread);
        drop(state);
        self.reader.wake();
    }

    fn is_abandoned(&self) -> bool {
        self.state.lock().is_abandoned
    }

    fn condition(&self, prefetch: u16) -> Option<Condition> {
        let state = self.state.lock();
        if state.progressed_at.elapsed() < STALLED_AFTER {
            return None;
        }
        let cause = match state.unread.len() {
            0 if state.unanswered < usize::from(prefetch) => return None,
            0 => format!("holds the whole prefetch of {prefetch}"),
            unread => format!("has not read {}", counted(unread, "message")),
        };
        Some(Condition::Degraded(format!(
            "stalled: the reader has settled nothing for over {STALLED_AFTER:?}, and {cause}"
        )))
    }
}

impl<T: Send> Invoke<T> for Arc<Buffer<T>> {
    /// The stages' guard ends the wait after the drain timeout.
    async fn invoke(&self, job: &Job<'_>, message: Message<T>) -> Verdict {
        let source = job.source;
        let Some(settler) = source.settler() else { return Verdict::Returned };
        let received = message.received();
        let (answer, answered) = oneshot::channel();
        let is_suspect = source.is_suspect();
        let (span, read_at) = (Span::current(), Arc::new(OnceLock::new()));
        let unread =
            Unread { message, answer, span, read_at: Arc::clone(&read_at), settler, is_suspect };
        if let Err(verdict) = self.add(unread, received.tag) {
            return verdict;
        }
        source.release_slot();
        let held_for = || read_at.get().map_or(Duration::ZERO, Instant::elapsed);
        let verdict = async {
            tokio::select! {
                biased;
                answer = answered => {
                    answer.map_or(Verdict::Returned, |answer| answer.into_verdict(job, &received))
                }
                verdict = outlast_broker(job, &received, held_for) => verdict,
            }
        };
        // The workers share one task's budget. Beyond it, each poll would visit all of them in vain.
        let verdict = unconstrained(verdict).await;
        self.record_answer();
        verdict
    }
}

impl Answer {
    fn into_verdict(self, job: &Job<'_>, received: &Received) -> Verdict {
        match self {
            Self::Acknowledged => Verdict::Accepted,
            Self::Failed { verdict, precedes_shutdown } => {
                job.source.set_precedes_shutdown(precedes_shutdown);
                verdict
            }
            // A rejecting consumer relies on the delivery limit. Any other must not use it up.
            Self::Requeued if job.in_place.is_some() => Verdict::Requeued,
            Self::Requeued if received.redelivered => Verdict::GivenBack { may_crash: false },
            Self::Requeued => Verdict::Returned,
            // Not a failure, or one early return could dead-letter a whole batch.
            Self::Dropped { by_panic } => {
                tracing::warn!(
                    queue = %job.cx.queue, message_id = received.envelope.id(),
                    "an `Acker` was dropped, so its message is delivered again; call `ack`, `fail` \
                     or `requeue`"
                );
                Verdict::GivenBack { may_crash: by_panic }
            }
            Self::Withdrawn => Verdict::Withdrawn,
            // The next run in place fails at once, with the number of attempts made so far.
            Self::TimedOut if job.in_place.is_some() => Verdict::Unread,
            Self::TimedOut => {
                job.source.take_timed_out(received);
                Verdict::broker_timeout()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// A consumer that closes with a suspect withdraws after it has ended the stream.
    #[test]
    fn ended_stream_stays_ended_after_withdrawal() {
        let buffer = Buffer::<()>::new();
        buffer.end();
        buffer.withdraw();
        assert!(matches!(buffer.poll_take(&Context::from_waker(Waker::noop())), Poll::Ready(None)));
    }
}
