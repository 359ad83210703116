//! The worker loop.

use std::{future::poll_fn, panic::AssertUnwindSafe, sync::Arc, task::Poll, time::Duration};

use futures_util::FutureExt as _;
use tracing::Instrument as _;

use super::{
    attempt::Attempt,
    handle::{Judged, Verdict},
    in_order::Stopped,
    message::Received,
    order::Turn,
    place::Place,
    runtime::{Core, GRACE},
    settle::Settling,
    work::{Another, Task},
};
use crate::transport::Delivery;

/// How long a worker goes on before it lets others run. What its handlers and settlements have
/// woken, such as the connection, may be waiting for this very thread.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// How long a delivery is held after a panic around its handler: each return costs one of a quorum
/// queue's deliveries.
const AFTER_PANIC: Duration = Duration::from_secs(5);

impl Core {
    /// Starts a worker where one is wanted. It is a task of its own, so that the waiting of its
    /// handlers is nobody else's.
    pub(super) fn start(self: &Arc<Self>, another: Another) {
        if another == Another::Start {
            self.handlers.spawn(Arc::clone(self).take_on());
        }
    }

    /// Handles one delivery after the other, until there is none or one has to wait for its
    /// settlement.
    async fn take_on(self: Arc<Self>) {
        self.work.begun();
        let mut slice = std::time::Instant::now();
        while let Some((task, another)) = self.work.take() {
            if another == Another::Start {
                self.start(another);
                step_back().await;
            }
            let Task { delivery, settler, turn } = task;
            // The broker has taken it back, which the reader of the channel is about to see.
            if !settler.is_open() {
                self.work.done(&turn);
                continue;
            }
            let in_lane = matches!(turn, Turn::Of(_));
            let place = Place::new(&self, &*settler);
            let received = Arc::new(self.receive(delivery));
            let processed = self.process(&received, &turn, &place).await;
            let given = place.is_given();
            match processed {
                None => self.work.done(&turn),
                Some(stopped) => {
                    self.halt(Task { delivery: received.delivery(), settler, turn }, *stopped)
                }
            }
            if given {
                if in_lane {
                    // What was behind it may have come to its turn.
                    self.start(self.work.another());
                }
                return;
            }
            if slice.elapsed() >= TIME_SLICE {
                tokio::task::yield_now().await;
                slice = std::time::Instant::now();
            }
        }
    }

    /// Handles a delivery. The worker's place may be given away meanwhile. Where nothing may pass it
    /// by, says why.
    async fn process(
        &self,
        received: &Arc<Received>,
        turn: &Turn,
        place: &Place<'_>,
    ) -> Option<Box<Stopped>> {
        let settling = Settling { core: self, place, tag: received.tag };
        let _in_flight = InFlight::new(self);
        loop {
            let attempt = self.attempt(received, turn, &settling);
            if let Ok(stopped) = AssertUnwindSafe(attempt).catch_unwind().await {
                return stopped;
            }
            // A layer of `tracing`, say. The worker goes on, and the delivery is not left behind.
            tracing::error!(queue = %self.queue, "a settlement panicked");
            let stays = place.is_unsettled() && settling.stays_after(AFTER_PANIC).await;
            if !stays || !place.settler.is_open() {
                return None;
            }
        }
    }

    async fn attempt(
        &self,
        received: &Arc<Received>,
        turn: &Turn,
        settling: &Settling<'_>,
    ) -> Option<Box<Stopped>> {
        let attempt = Attempt::begin(self, received);
        match self.judge_in_turn(turn, received, settling.place, attempt).await {
            Ok((judged, attempt)) => {
                let settlement = settling.settle(&judged).instrument(attempt.span()).await;
                attempt.settled(self, &judged, settlement);
                None
            }
            Err(stopped) => Some(stopped),
        }
    }

    /// What has arrived, with its envelope read.
    pub(super) fn receive(&self, delivery: Delivery) -> Received {
        Received::read(delivery, Arc::clone(&self.queue), self.client.clock())
    }

    pub(super) async fn judge(
        &self,
        received: &Arc<Received>,
        place: &Place<'_>,
        attempt: &Attempt,
    ) -> Judged {
        let judge = async {
            tokio::select! {
                biased;
                judged = self.handle.judge(self, Arc::clone(received), place) => judged,
                () = self.past_grace() => Judged::new(Arc::clone(received), Verdict::Returned),
            }
        };
        judge.instrument(attempt.span()).await
    }

    /// Past this even a codec or a store that hangs is let go of.
    async fn past_grace(&self) {
        self.abort.cancelled().await;
        tokio::time::sleep(GRACE).await;
    }
}

/// Lets others run. Unlike tokio's own yield this puts the task where other threads find it: the
/// one it has just spawned gets this thread, and may keep it.
async fn step_back() {
    let mut back = false;
    poll_fn(|context| {
        if std::mem::replace(&mut back, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Counts a delivery as in flight until it is settled, or its task has ended in any way.
struct InFlight<'a>(&'a Core);

impl<'a> InFlight<'a> {
    fn new(core: &'a Core) -> Self {
        core.counters.taken();
        core.meter.taken();
        Self(core)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.counters.let_go();
        self.0.meter.let_go();
    }
}
