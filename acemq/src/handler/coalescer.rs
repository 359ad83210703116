//! Merges the store calls of concurrent handlers.
//!
//! With a call for each claim and each confirmation, the store's connections and commits would limit a busy
//! consumer. Collecting calls for a while would slow down an idle one. So a call waits only while another runs.

use std::time::Duration;

use tokio::{
    sync::{Semaphore, SemaphorePermit, oneshot},
    time::timeout,
};

use crate::util::sync::Mutex;

/// A call starts at once if none is running. Calls that arrive meanwhile are merged into the next.
#[derive(Debug)]
pub(super) struct Coalescer<I, O> {
    waiting: Mutex<Waiting<I, O>>,
    /// Held during a call.
    turn: Semaphore,
    /// How long a running call may delay the next.
    max_wait: Duration,
}

#[derive(Debug)]
struct Waiting<I, O> {
    /// A sender is dropped if the merged call has no output for it, fails or is cancelled.
    calls: Vec<(I, oneshot::Sender<O>)>,
    /// How often `calls` has been taken.
    round: u64,
}

pub(super) enum Coalesced<'a, O> {
    Done(O),
    /// The caller has to make its own call, and keep the permit until that returns.
    Alone(Option<SemaphorePermit<'a>>),
}

impl<I, O> Coalescer<I, O> {
    pub(super) fn new(max_wait: Duration) -> Self {
        let waiting = Mutex::new(Waiting { calls: Vec::new(), round: 0 });
        Self { waiting, turn: Semaphore::new(1), max_wait }
    }

    /// `merged` returns the outputs of several inputs, in order. If this future is dropped, another
    /// caller may still pass its input to the store.
    pub(super) async fn call<F: Future<Output = Vec<Option<O>>>>(
        &self,
        input: impl FnOnce() -> I,
        merged: impl FnOnce(Vec<I>) -> F,
    ) -> Coalesced<'_, O> {
        match self.turn.try_acquire() {
            Ok(turn) => Coalesced::Alone(Some(turn)),
            // Boxed, so that the future of every delivery does not carry room for it.
            Err(_) => Box::pin(self.wait(input(), merged)).await,
        }
    }

    async fn wait<F: Future<Output = Vec<Option<O>>>>(
        &self,
        input: I,
        merged: impl FnOnce(Vec<I>) -> F,
    ) -> Coalesced<'_, O> {
        let (sender, mut output) = oneshot::channel();
        let round = {
            let mut waiting = self.waiting.lock();
            waiting.calls.push((input, sender));
            waiting.round
        };
        let turn = tokio::select! {
            biased;
            output = &mut output => return output.map_or(Coalesced::Alone(None), Coalesced::Done),
            turn = timeout(self.max_wait, self.turn.acquire()) => turn.ok().and_then(Result::ok),
        };
        match self.take(round) {
            calls if calls.len() == 1 => return Coalesced::Alone(turn),
            // Another caller has taken this input.
            calls if calls.is_empty() => {}
            calls => {
                let (inputs, senders): (Vec<_>, Vec<_>) = calls.into_iter().unzip();
                for (sender, output) in senders.into_iter().zip(merged(inputs).await) {
                    if let Some(output) = output {
                        let _ = sender.send(output);
                    }
                }
            }
        }
        drop(turn);
        output.await.map_or(Coalesced::Alone(None), Coalesced::Done)
    }

    /// Takes the calls of this round whose callers still wait.
    fn take(&self, round: u64) -> Vec<(I, oneshot::Sender<O>)> {
        let mut waiting = self.waiting.lock();
        if waiting.round != round {
            return Vec::new();
        }
        waiting.round += 1;
        waiting.calls.drain(..).filter(|(_, sender)| !sender.is_closed()).collect()
    }
}
