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
    consume::run::{AckToken, ReaderBuffer},
    handler::{Invoke, Job, Message, Received, Verdict, outlast_broker},
    runtime::Condition,
    transport::Settler,
    util::{counted, sync::Mutex},
};

/// A reader that holds up messages and settles none for this long counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(60);

/// What has happened to a buffered message.
pub(super) enum Answer {
    Verdict { verdict: Verdict, precedes_shutdown: bool },
    Dropped { by_panic: bool },
}

pub(super) struct Unread<T> {
    pub(super) message: Message<T>,
    /// Dropping it returns the message, as the end of a cancelled handler does.
    pub(super) answer: oneshot::Sender<Answer>,
    pub(super) span: Span,
    read_at: Arc<OnceLock<Instant>>,
    settler: Arc<dyn Settler>,
    /// Whether it was admitted to run alone.
    is_alone: bool,
}

/// A delivery that a worker has, and that is not among the unread ones.
struct Outside {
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
    /// The deliveries that are being decoded, and those that are withdrawn until their workers learn that.
    outside: VecDeque<Outside>,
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

    fn position(&self, settler: &Arc<dyn Settler>, tag: u64) -> Option<usize> {
        self.outside.iter().position(|it| it.tag == tag && Arc::ptr_eq(&it.settler, settler))
    }
}

impl<T> Buffer<T> {
    pub(super) fn new() -> Self {
        let state = State {
            intake: Intake::Suspended,
            is_abandoned: false,
            outside: VecDeque::new(),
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

    /// Returns `false` if a pause or the loss of its channel has come first.
    fn add(&self, mut unread: Unread<T>, tag: u64) -> bool {
        let mut state = self.state.lock();
        match state.position(&unread.settler, tag) {
            Some(index) if state.outside[index].is_withdrawn => return false,
            Some(index) => drop(state.outside.remove(index)),
            // `begin_decoding` has noted every other delivery.
            None => unread.is_alone = true,
        }
        if state.intake != Intake::Open || !unread.settler.is_open() {
            return false;
        }
        if state.unread.is_empty() {
            state.progressed_at = Instant::now();
        }
        state.unanswered += 1;
        // It goes first, as in the dispatcher.
        if unread.is_alone {
            state.unread.push_front(unread);
        } else {
            state.unread.push_back(unread);
        }
        drop(state);
        self.reader.wake();
        true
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

    fn begin_decoding(&self, AckToken { settler, delivered, admission, .. }: &AckToken<'_>) {
        // Only its discipline may requeue a delivery that runs alone.
        if !admission.is_alone() {
            let (settler, tag) = (Arc::clone(settler), delivered.tag);
            self.state.lock().outside.push_back(Outside { settler, tag, is_withdrawn: false });
        }
    }

    fn take_withdrawn(&self, token: &AckToken<'_>) -> bool {
        let mut state = self.state.lock();
        let index = state.position(token.settler, token.delivered.tag);
        index.and_then(|index| state.outside.remove(index)).is_some_and(|it| it.is_withdrawn)
    }

    fn withdraw(&self) -> bool {
        let mut state = self.state.lock();
        state.set_intake(Intake::Suspended);
        let unread = std::mem::take(&mut state.unread);
        for Unread { message, settler, .. } in unread.iter().rev().filter(|it| !it.is_alone) {
            let (settler, tag) = (Arc::clone(settler), message.received().tag);
            state.outside.push_front(Outside { settler, tag, is_withdrawn: false });
        }
        // They are nacked here, because their workers would do so in any order.
        let mut had_any = !unread.is_empty();
        for delivery in state.outside.iter_mut().filter(|delivery| !delivery.is_withdrawn) {
            (delivery.is_withdrawn, had_any) = (true, true);
            delivery.settler.nack(delivery.tag, true);
        }
        // A payload's destructor is user code, so `unread` is dropped outside the lock.
        drop(state);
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
        let Some(settler) = source.settler() else { return Verdict::Interrupted };
        let received = message.received();
        let (answer, answered) = oneshot::channel();
        let (span, read_at) = (Span::current(), Arc::new(OnceLock::new()));
        let unread = Unread {
            message,
            answer,
            span,
            read_at: Arc::clone(&read_at),
            settler,
            is_alone: false,
        };
        if !self.add(unread, received.tag) {
            return Verdict::Interrupted;
        }
        source.release_slot();
        let held_for = || read_at.get().map_or(Duration::ZERO, Instant::elapsed);
        let verdict = async {
            tokio::select! {
                biased;
                answer = answered => {
                    answer.map_or(Verdict::Interrupted, |answer| answer.into_verdict(job, &received))
                }
                verdict = outlast_broker(job, &received, held_for) => verdict,
            }
        };
        // All workers share one task, and so one budget of tokio's cooperative scheduling. Once that is used up,
        // each poll of the task would visit all of them in vain.
        let verdict = unconstrained(verdict).await;
        self.record_answer();
        verdict
    }
}

impl Answer {
    fn into_verdict(self, job: &Job<'_>, received: &Received) -> Verdict {
        match self {
            Self::Verdict { verdict, precedes_shutdown } => {
                job.source.set_precedes_shutdown(precedes_shutdown);
                verdict
            }
            // It is no failure, or one early `return` of the reader could dead-letter all that it holds.
            Self::Dropped { by_panic } => {
                tracing::warn!(
                    queue = %job.cx.queue, message_id = received.envelope.id(),
                    "an `Acker` was dropped, so its message is delivered again; call `ack`, `fail` \
                     or `requeue`"
                );
                Verdict::Postponed { delay: Verdict::REDELIVERY_DELAY, may_crash: by_panic }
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
