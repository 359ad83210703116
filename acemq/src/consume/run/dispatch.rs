//! Dispatching deliveries to a bounded number of workers.
//!
//! A task and a wake-up for each message would cost more than many handlers do. So a worker loops over
//! the ready deliveries, and starts another one if a backlog remains and a concurrency slot is free.
//!
//! Deliveries with the same ordering key share a *lane*, which makes one of them ready at a time. A
//! discipline holds a failed delivery by halting its lane. An unordered delivery gets a lane of its own
//! for that. Empty lanes are removed, so idle keys use no memory.
//!
//! A batch fills in the ready queue, so a pause or shutdown requeues it like any other backlog.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::sync::Notify;

use super::halt::{Halt, HaltedKey};
use crate::{
    handler::{Hold, Retry},
    transport::{Delivery, Settler},
    util::sync::{Mutex, TryLockGuard},
};

/// How long a worker runs before it yields. Tasks that it has woken, such as the connection, may be
/// waiting for its thread.
pub(super) const TIME_SLICE: Duration = Duration::from_millis(1);

/// A delivery that waits for a worker.
pub(crate) struct Task {
    pub(crate) delivery: Delivery,
    pub(crate) settler: Arc<dyn Settler>,
    pub(crate) admission: Admission,
    /// Set if the delivery was held.
    pub(super) retry: Option<Box<Retry>>,
    /// Whether a batch has left this delivery to run alone.
    pub(super) left_batch: bool,
    /// Whether that batch had claimed this delivery, and then failed.
    pub(super) follows_failed_batch: bool,
    /// Whether it was already waiting when the previous delivery began to commit. Otherwise a transaction
    /// begun at that time could be older than this message.
    pub(super) is_expected: bool,
    /// Whether it was taken without a start of the rate limit, because it had expired. It must not run,
    /// whatever a later reading of the clock says.
    pub(super) is_expired: bool,
}

/// How the discipline lets a delivery run.
#[derive(Clone, Debug)]
pub(crate) enum Admission {
    Unordered,
    /// After the earlier deliveries with this ordering key.
    Key(Arc<str>),
    /// Before the waiting deliveries, and in no batch. It keeps this lock of the discipline until it is settled.
    Alone(Arc<Mutex<Option<TryLockGuard>>>),
    /// Not at all. It is dead-lettered with this reason.
    Refused(String),
}

impl Task {
    pub(crate) fn new(delivery: Delivery, settler: Arc<dyn Settler>, admission: Admission) -> Self {
        Self {
            delivery,
            settler,
            admission,
            retry: None,
            left_batch: false,
            follows_failed_batch: false,
            is_expected: false,
            is_expired: false,
        }
    }

    /// A batch ends before such a task.
    fn runs_alone(&self) -> bool {
        let is_retry =
            self.retry.as_ref().is_some_and(|retry| matches!(retry.hold, Hold::Backoff(_)));
        self.left_batch || self.admission.is_alone() || is_retry
    }
}

impl Admission {
    pub(crate) fn key(&self) -> Option<&Arc<str>> {
        if let Self::Key(key) = self { Some(key) } else { None }
    }

    pub(crate) fn is_alone(&self) -> bool {
        matches!(self, Self::Alone(_))
    }
}

pub(crate) struct Dispatcher(Mutex<State>);

#[derive(Default)]
struct State {
    ready: VecDeque<Task>,
    lanes: HashMap<Arc<str>, Lane>,
    /// Free concurrency slots.
    free: usize,
    /// Whether a spawned worker has not run yet.
    starting: bool,
    stopped: bool,
    /// Whether the channel is being closed, so that an ack could be lost.
    is_closing: bool,
    /// Wakes the one worker that waits for a batch to fill.
    collector: Option<Arc<Notify>>,
}

/// The next step of a batch consumer's worker.
pub(super) enum BatchStep {
    /// Wait for the batch to fill, then call [`Dispatcher::take_batch`].
    Collect(Arc<Notify>),
    /// Take one task.
    RunAlone,
    /// End. Its slot is free.
    Retire,
}

/// The deliveries of one key. The first is ready, taken or halted.
#[derive(Default)]
struct Lane {
    taken: bool,
    behind: VecDeque<Task>,
    halted: Option<Arc<Halt>>,
    /// The last halt while its delivery is retried, so that health does not flap.
    retrying: Option<Arc<Halt>>,
}

/// Whether the caller has to spawn a worker, whose slot is then reserved.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpawnWorker {
    Yes,
    No,
}

impl Dispatcher {
    pub(super) fn new(concurrency: usize) -> Self {
        Self(Mutex::new(State { free: concurrency, ..State::default() }))
    }

    pub(super) fn add(&self, task: Task) -> SpawnWorker {
        let mut state = self.0.lock();
        state.add(task);
        state.reserve_worker()
    }

    pub(super) fn worker_started(&self) {
        self.0.lock().starting = false;
    }

    /// Frees a worker's slot if no task is ready, and returns whether it did.
    pub(super) fn retire_if_idle(&self) -> bool {
        let mut state = self.0.lock();
        let is_idle = state.stopped || state.ready.is_empty();
        state.free += usize::from(is_idle);
        is_idle
    }

    /// Returns a worker's next task, or frees its slot if there is none.
    pub(super) fn take(&self) -> Option<(Task, SpawnWorker)> {
        let mut state = self.0.lock();
        let next = if state.stopped { None } else { state.ready.pop_front() };
        let Some(task) = next else {
            state.free += 1;
            return None;
        };
        state.set_taken(&task, true);
        Some((task, state.reserve_worker()))
    }

    /// Takes the next task if it `has_expired`. Otherwise the worker keeps its slot.
    pub(super) fn take_expired(
        &self,
        has_expired: impl FnOnce(&Task) -> bool,
    ) -> Option<(Task, SpawnWorker)> {
        let state = &mut *self.0.lock();
        let task = state.ready.pop_front_if(|task| !state.stopped && has_expired(task))?;
        state.set_taken(&task, true);
        Some((Task { is_expired: true, ..task }, state.reserve_worker()))
    }

    /// Reads the next task, if one is ready.
    pub(super) fn peek<T>(&self, read: impl FnOnce(&Task) -> T) -> Option<T> {
        self.0.lock().ready.front().map(read)
    }

    /// Marks the task that follows a running one with this admission. Returns whether there is one.
    pub(super) fn expect_next(&self, running: &Admission) -> bool {
        let State { ready, lanes, stopped, .. } = &mut *self.0.lock();
        let next = ready.front_mut().or_else(|| lanes.get_mut(running.key()?)?.behind.front_mut());
        next.filter(|_| !*stopped).map(|task| task.is_expected = true).is_some()
    }

    pub(super) fn next_batch_step(&self) -> BatchStep {
        let mut state = self.0.lock();
        match state.ready.front().filter(|_| !state.stopped).map(Task::runs_alone) {
            Some(true) => BatchStep::RunAlone,
            Some(false) if state.collector.is_none() => {
                BatchStep::Collect(Arc::clone(state.collector.insert(Arc::default())))
            }
            _ => {
                state.free += 1;
                BatchStep::Retire
            }
        }
    }

    /// Whether a batch of up to `size` should keep waiting. It does not once as many deliveries
    /// wait behind its keys as it holds, because a few keys would then fill the prefetch.
    pub(super) fn is_batch_filling(&self, size: usize) -> bool {
        let state = self.0.lock();
        let in_batch = state.lanes.values().filter(|lane| !lane.taken && lane.halted.is_none());
        !state.stopped
            && state.ready.len() < size
            && state.ready.front().is_some_and(|task| !task.runs_alone())
            && in_batch.map(|lane| lane.behind.len()).sum::<usize>() < state.ready.len()
    }

    pub(super) fn ready_len(&self) -> usize {
        self.0.lock().ready.len()
    }

    /// How many tasks a batch of up to `size` would have now.
    pub(super) fn batch_len(&self, size: usize) -> usize {
        self.0.lock().batch_len(size)
    }

    /// Ends the collection, and takes up to `size` tasks. The worker keeps its slot.
    pub(super) fn take_batch(&self, size: usize) -> (Vec<Task>, SpawnWorker) {
        let mut state = self.0.lock();
        state.collector = None;
        let len = state.batch_len(size);
        let tasks: Vec<Task> = state.ready.drain(..len).collect();
        for task in &tasks {
            state.set_taken(task, true);
        }
        (tasks, state.reserve_worker())
    }

    /// Returns the tasks that a batch left unsettled. They run next, in order.
    pub(super) fn put_back(&self, tasks: Vec<Task>) {
        let mut state = self.0.lock();
        for task in tasks.into_iter().rev() {
            // Checked under the lock, so that no task of a lost channel is left after `clear`.
            if task.settler.is_open() {
                state.set_taken(&task, false);
                state.ready.push_front(task);
            } else if let Some(key) = task.admission.key() {
                state.advance(key);
            }
        }
    }

    /// Releases the ordering key so that its next delivery can be dispatched.
    pub(super) fn done(&self, admission: &Admission) {
        if let Some(key) = admission.key() {
            self.0.lock().advance(key);
        }
    }

    pub(super) fn reserve_worker(&self) -> SpawnWorker {
        self.0.lock().reserve_worker()
    }

    /// Halts a lane with `task` at its head. Returns `false` if the task will be redelivered anyway.
    pub(super) fn halt(&self, task: Task, halt: Arc<Halt>) -> bool {
        let Some(key) = task.admission.key() else { return false };
        let mut state = self.0.lock();
        if state.stopped || !task.settler.is_open() {
            return false;
        }
        let lane = state.lanes.entry(Arc::clone(key)).or_default();
        lane.taken = false;
        lane.halted = Some(halt);
        lane.retrying = None;
        lane.behind.push_front(task);
        true
    }

    /// Resumes a halted lane. Returns `None` if it is not halted.
    pub(super) fn resume(&self, key: &str) -> Option<SpawnWorker> {
        let mut state = self.0.lock();
        state.resume(key).then(|| state.reserve_worker())
    }

    /// Resumes lanes at once, except those whose halt has ended or was replaced.
    pub(super) fn end_backoffs(&self, halts: impl Iterator<Item = Arc<Halt>>) -> SpawnWorker {
        let mut state = self.0.lock();
        for halt in halts {
            if state.is_halted_by(&halt) {
                state.resume(&halt.key);
            }
        }
        state.reserve_worker()
    }

    /// Removes a lane instead of resuming it. Returns whether the caller has to settle its delivery.
    pub(super) fn withdraw(&self, halt: &Halt) -> bool {
        let mut state = self.0.lock();
        state.is_halted_by(halt) && state.lanes.remove(&halt.key).is_some()
    }

    pub(crate) fn halt_of(&self, key: &str) -> Option<Arc<Halt>> {
        self.0.lock().lanes.get(key)?.failure().cloned()
    }

    pub(crate) fn halted(&self) -> Vec<HaltedKey> {
        let state = self.0.lock();
        let halted = state.lanes.iter().filter_map(|(key, lane)| {
            let halt = lane.failure()?;
            Some(HaltedKey {
                key: key.as_ref().to_owned(),
                message_id: halt.message_id.clone(),
                attempts: halt.attempts,
                reason: halt.reason.clone(),
                held: lane.held(),
            })
        });
        let mut halted: Vec<_> = halted.collect();
        halted.sort_by(|a, b| a.key.cmp(&b.key));
        halted
    }

    /// The number of deliveries that failed and snoozed messages hold up.
    pub(crate) fn held(&self) -> usize {
        self.0.lock().lanes.values().map(Lane::held).sum()
    }

    pub(super) fn release_slot(&self) -> SpawnWorker {
        let mut state = self.0.lock();
        state.free += 1;
        state.reserve_worker()
    }

    /// Like [`clear`](Self::clear), for a channel that is about to close. A running delivery may yet halt.
    /// If it were resumed, its ack could be lost, so it runs again only when it is redelivered.
    pub(crate) fn begin_closing(&self) {
        self.0.lock().is_closing = true;
        self.take_waiting();
    }

    /// Drops all waiting and halted deliveries of a closed channel, which the broker requeues.
    pub(crate) fn clear(&self) {
        self.take_waiting();
        self.0.lock().is_closing = false;
    }

    /// Takes all waiting and halted deliveries. A running delivery keeps its lane, so that its
    /// redelivery does not run concurrently.
    pub(crate) fn take_waiting(&self) -> VecDeque<Task> {
        let mut state = self.0.lock();
        let mut waiting = std::mem::take(&mut state.ready);
        state.lanes.retain(|_, lane| {
            waiting.append(&mut lane.behind);
            lane.taken
        });
        state.wake_collector();
        waiting
    }

    /// Stops dispatching. Waiting deliveries stay, so that they can be requeued.
    pub(crate) fn stop(&self) {
        let mut state = self.0.lock();
        state.stopped = true;
        state.wake_collector();
    }
}

impl Lane {
    fn halt(&self) -> Option<&Arc<Halt>> {
        self.halted.as_ref().or(self.retrying.as_ref())
    }

    fn failure(&self) -> Option<&Arc<Halt>> {
        self.halt().filter(|halt| !matches!(halt.hold, Hold::Snooze(_)))
    }

    /// The number of deliveries that a halt holds up, including its own.
    fn held(&self) -> usize {
        self.halt().map_or(0, |_| self.behind.len() + usize::from(self.retrying.is_some()))
    }
}

impl State {
    fn is_halted_by(&self, halt: &Halt) -> bool {
        let current = self.lanes.get(&halt.key).and_then(|lane| lane.halted.as_deref());
        current.is_some_and(|current| std::ptr::eq(current, halt))
    }

    /// Returns whether the lane was halted.
    fn resume(&mut self, key: &str) -> bool {
        let Some(lane) = self.lanes.get_mut(key) else { return false };
        if self.is_closing {
            return lane.halted.is_some();
        }
        let Some(halt) = lane.halted.take() else { return false };
        lane.retrying = halt.hold.delay().is_some().then_some(halt);
        // At the back, so that keys that fail slowly cannot starve the others.
        self.ready.extend(lane.behind.pop_front());
        true
    }

    fn add(&mut self, task: Task) {
        if let Some(key) = task.admission.key() {
            if let Some(lane) = self.lanes.get_mut(key) {
                lane.behind.push_back(task);
                return;
            }
            self.lanes.insert(Arc::clone(key), Lane::default());
        }
        if task.admission.is_alone() {
            self.ready.push_front(task)
        } else {
            self.ready.push_back(task)
        }
    }

    /// Makes a lane's next delivery ready, or removes the empty lane.
    fn advance(&mut self, key: &str) {
        let Some(lane) = self.lanes.get_mut(key) else { return };
        lane.taken = false;
        lane.retrying = None;
        match lane.behind.pop_front() {
            Some(task) => self.ready.push_back(task),
            None => {
                self.lanes.remove(key);
            }
        }
    }

    #[inline]
    fn set_taken(&mut self, task: &Task, taken: bool) {
        if let Some(key) = task.admission.key()
            && let Some(lane) = self.lanes.get_mut(key)
        {
            lane.taken = taken;
        }
    }

    fn batch_len(&self, size: usize) -> usize {
        let size = if self.stopped { 0 } else { size };
        self.ready.iter().take(size).take_while(|task| !task.runs_alone()).count()
    }

    /// Returns whether there is a collector.
    fn wake_collector(&self) -> bool {
        self.collector.as_ref().inspect(|collector| collector.notify_one()).is_some()
    }

    fn reserve_worker(&mut self) -> SpawnWorker {
        let is_collecting = self.wake_collector();
        if is_collecting || self.stopped || self.ready.is_empty() || self.free == 0 || self.starting
        {
            return SpawnWorker::No;
        }
        self.free -= 1;
        self.starting = true;
        SpawnWorker::Yes
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::transport::Properties;

    #[derive(Debug)]
    struct Open(bool);

    impl Settler for Open {
        fn is_open(&self) -> bool {
            self.0
        }

        fn ack(&self, _: u64) -> bool {
            true
        }

        fn nack(&self, _: u64, _: bool) -> bool {
            true
        }
    }

    fn task(key: &str, tag: u64) -> Task {
        let delivery = Delivery {
            tag,
            redelivered: false,
            exchange: "".into(),
            routing_key: "".into(),
            properties: Box::<Properties>::default(),
            body: Bytes::new(),
            arrived: tokio::time::Instant::now(),
        };
        Task::new(delivery, Arc::new(Open(true)), Admission::Key(key.into()))
    }

    fn halt() -> Arc<Halt> {
        Arc::new(Halt {
            key: "a".into(),
            is_ordered: true,
            message_id: "id".to_owned(),
            attempts: 1,
            reason: "no".to_owned(),
            hold: Hold::UntilResumed,
            requeues: 0,
            _gauged: None,
        })
    }

    fn take(work: &Dispatcher) -> Option<Task> {
        work.take().map(|(task, _)| task)
    }

    // promise: OR-1
    #[test]
    fn idle_ordering_keys_free_their_lanes() {
        let work = Dispatcher::new(1);
        for key in 0..10_000 {
            let key = key.to_string();
            for tag in 0..2 {
                let _ = work.add(task(&key, tag));
            }
            for tag in 0..2 {
                let taken = take(&work).unwrap();
                assert_eq!(
                    (taken.delivery.tag, taken.admission.key()),
                    (tag, Some(&(*key).into()))
                );
                work.done(&taken.admission);
            }
        }
        assert!(take(&work).is_none());
        let state = work.0.lock();
        assert_eq!((state.lanes.len(), state.ready.len()), (0, 0));
        assert!(state.lanes.capacity() < 100, "{}", state.lanes.capacity());
    }

    #[test]
    fn busy_lane_does_not_block_other_lanes() {
        let work = Dispatcher::new(2);
        for (key, tag) in [("a", 1), ("a", 2), ("b", 3)] {
            let _ = work.add(task(key, tag));
        }
        assert_eq!(take(&work).unwrap().delivery.tag, 1);
        assert_eq!(take(&work).unwrap().delivery.tag, 3);
        assert!(take(&work).is_none());
        work.done(&Admission::Key("a".into()));
        assert_eq!(take(&work).unwrap().delivery.tag, 2);
    }

    #[test]
    fn halted_lane_resumes_with_failed_delivery() {
        let work = Dispatcher::new(1);
        for tag in 1..=3 {
            let _ = work.add(task("a", tag));
        }
        let failed = take(&work).unwrap();
        assert!(work.halt(failed, halt()));
        assert!(take(&work).is_none());
        assert_eq!(work.halted()[0].held, 3);
        assert!(work.resume("b").is_none());
        assert!(work.resume("a").is_some());
        assert!(work.resume("a").is_none());
        for tag in 1..=3 {
            let next = take(&work).unwrap();
            assert_eq!(next.delivery.tag, tag);
            work.done(&next.admission);
        }
        assert!(work.0.lock().lanes.is_empty());
    }

    #[test]
    fn channel_loss_clears_lanes_but_keeps_running_key() {
        let work = Dispatcher::new(2);
        for (key, tag) in
            [("running", 1), ("running", 2), ("halted", 3), ("halted", 4), ("ready", 5)]
        {
            let _ = work.add(task(key, tag));
        }
        let running = take(&work).unwrap();
        let halted = take(&work).unwrap();
        assert!(work.halt(halted, halt()));
        work.clear();
        assert!(work.halted().is_empty() && take(&work).is_none());
        for (key, tag) in [("running", 11), ("halted", 13)] {
            let _ = work.add(task(key, tag));
        }
        assert_eq!(take(&work).unwrap().delivery.tag, 13);
        assert!(take(&work).is_none(), "it would run beside its first delivery");
        work.done(&running.admission);
        assert_eq!(take(&work).unwrap().delivery.tag, 11);
    }

    #[test]
    fn lane_does_not_halt_after_channel_loss() {
        let work = Dispatcher::new(1);
        let _ = work.add(task("a", 1));
        let mut failed = take(&work).unwrap();
        failed.settler = Arc::new(Open(false));
        assert!(!work.halt(failed, halt()));
        work.done(&Admission::Key("a".into()));
        assert!(work.halted().is_empty() && work.0.lock().lanes.is_empty());
    }
}
