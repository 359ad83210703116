//! A worker's task: it looks for instances that are due, and goes on with each.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    task::JoinSet,
    time::{Instant, sleep},
};
use tracing::Instrument as _;

use super::{
    ClaimedSaga, SagaNext, SagaStatus, SagaStore,
    engine::{Driven, Engine},
    held::id_of,
    lease::Patience,
    worker_state::{Counts, SagaWorkerState},
};
use crate::{
    error::{Error, ErrorKind, Result},
    runtime::{GRACE, Lifecycle, store_call::bounded_as},
};

/// More than any database has connections.
pub(super) const MOST_AT_ONCE: u32 = 1 << 20;
/// The pauses after a look at the store that failed: doubling between these, with jitter.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How often instances with another list of steps are looked for, and how many are named.
const LOOK_FOR_OTHERS: Duration = Duration::from_secs(10);
pub(super) const NAMED: usize = 20;

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) concurrency: usize,
    pub(super) poll: Duration,
    pub(super) drain: Duration,
}

/// What a worker and its task share.
pub(super) struct Core {
    pub(super) saga: Arc<str>,
    pub(super) settings: Settings,
    pub(super) state: watch::Sender<SagaWorkerState>,
    pub(super) lifecycle: Lifecycle,
    pub(super) counts: Counts,
}

/// What is kept from one look at the store to the next.
struct Looks {
    next_check: Instant,
    next_for_others: Instant,
    /// The keys of the instances with other steps that have been logged.
    logged: Vec<String>,
    /// Since when the store answers although something is not written.
    answers_since: Option<Instant>,
    /// A permit for each instance that there is room for.
    room: Arc<Semaphore>,
}

impl Core {
    pub(super) fn new(saga: &Arc<str>, settings: Settings) -> Self {
        Self {
            saga: Arc::clone(saga),
            settings,
            state: watch::Sender::new(SagaWorkerState::Starting),
            lifecycle: Lifecycle::default(),
            counts: Counts::default(),
        }
    }

    pub(super) fn start<S: SagaStore>(self: &Arc<Self>, engine: Arc<Engine<S>>) {
        let (core, ended) = (Arc::clone(self), Arc::clone(self));
        let task = async move {
            if core.lifecycle.until_deadline(core.run(&engine)).await.is_none() {
                tracing::warn!(saga = %core.saga, "saga worker exceeded the drain timeout");
            }
        };
        self.lifecycle.spawn(task, move || ended.turn_to(SagaWorkerState::Stopped));
    }

    async fn run<S: SagaStore>(self: &Arc<Self>, engine: &Arc<Engine<S>>) {
        let mut in_hand = JoinSet::new();
        let mut pause = FIRST_PAUSE;
        let mut changes = engine.signal.listen();
        let room = Arc::new(Semaphore::new(self.settings.concurrency));
        let now = Instant::now();
        let mut looks = Looks {
            next_check: now,
            next_for_others: now,
            logged: Vec::new(),
            answers_since: None,
            room,
        };
        while !self.lifecycle.is_closing() {
            changes.mark_unchanged();
            // A healthy store gets time to answer: a dropped claim would hold its instances for a
            // whole lease.
            let looked = tokio::select! {
                biased;
                looked = self.look(engine, &mut in_hand, &mut looks) => looked,
                () = self.lifecycle.closing.cancelled().then(|()| sleep(GRACE)) => break,
            };
            match looked {
                Ok(is_full) => {
                    pause = FIRST_PAUSE;
                    self.turn_to(SagaWorkerState::Active);
                    // More is due than there is room for: the next one that ends makes room.
                    let poll = self.settings.poll;
                    let rest = if is_full { poll } else { engine.signal.rest(poll) };
                    tokio::select! {
                        () = self.rest(rest.mul_f64(0.9 + fastrand::f64() / 10.0), &mut in_hand) => {}
                        _ = changes.changed(), if !is_full => {}
                    }
                }
                Err(error) => {
                    self.fails(&engine.saga, &error);
                    self.rest(pause.mul_f64(0.5 + fastrand::f64() / 2.0), &mut in_hand).await;
                    pause = (pause * 2).min(LONGEST_PAUSE);
                }
            }
        }
        while in_hand.join_next().await.is_some() {}
    }

    /// Takes what is due and says whether there may be more than room for it.
    async fn look<S: SagaStore>(
        self: &Arc<Self>,
        engine: &Arc<Engine<S>>,
        in_hand: &mut JoinSet<()>,
        looks: &mut Looks,
    ) -> Result<bool> {
        if Instant::now() >= looks.next_check {
            bounded_as("check the saga store", || engine.store.check()).await?;
            looks.next_check = Instant::now() + CHECK_INTERVAL;
        }
        if Instant::now() >= looks.next_for_others {
            looks.next_for_others = Instant::now() + LOOK_FOR_OTHERS;
            self.look_for_others(engine, &mut looks.logged).await;
        }
        self.writes_first(engine, looks).await?;
        while in_hand.try_join_next().is_some() {}
        let room = looks.room.available_permits();
        let permits = u32::try_from(room).unwrap_or(MOST_AT_ONCE);
        let mut reserved = match Arc::clone(&looks.room).try_acquire_many_owned(permits) {
            Ok(reserved) if room > 0 => reserved,
            _ => return Ok(true),
        };
        let asked = Instant::now();
        let lease = engine.settings.lease;
        let due = || engine.store.claim_due(&engine.saga, &engine.fingerprint, room, lease);
        let claimed = bounded_as("claim due sagas", due).await?;
        let is_full = claimed.len() == room;
        for claimed in claimed {
            self.counts.taken.fetch_add(1, Ordering::Relaxed);
            let (core, engine) = (Arc::clone(self), Arc::clone(engine));
            let (permit, room) = (reserved.split(1), Arc::clone(&looks.room));
            in_hand.spawn(async move { core.drive(&engine, claimed, asked, permit, room).await });
        }
        Ok(is_full)
    }

    /// Takes nothing while something that has happened is not written: its lease may be over, and it
    /// would be this process that takes it over from itself. But a store that answers for a whole
    /// lease is back, and then one instance holds up no others.
    async fn writes_first<S: SagaStore>(
        &self,
        engine: &Engine<S>,
        looks: &mut Looks,
    ) -> Result<()> {
        if engine.unwritten.load(Ordering::Relaxed) == 0 {
            looks.answers_since = None;
            return Ok(());
        }
        // No instance is called so: each key has a slash.
        let asked = bounded_as("check the saga store", || engine.store.find(&engine.saga)).await;
        if let Err(error) = asked {
            looks.answers_since = None;
            return Err(error);
        }
        if looks.answers_since.get_or_insert_with(Instant::now).elapsed() >= engine.settings.lease {
            return Ok(());
        }
        let text = "cannot save a saga's progress; no more instances are claimed until it is saved";
        Err(Error::new(ErrorKind::Store, text))
    }

    async fn drive<S: SagaStore>(
        &self,
        engine: &Engine<S>,
        claimed: ClaimedSaga,
        asked: Instant,
        permit: Option<OwnedSemaphorePermit>,
        room: Arc<Semaphore>,
    ) {
        let key = claimed.stored.key.clone();
        let span = tracing::info_span!("saga", saga = %engine.saga, id = id_of(&engine.saga, &key));
        let driving = self.drive_on(engine, claimed, asked, permit, room);
        let counter = match driving.instrument(span).await {
            Ok(Driven::Waits) => return,
            Ok(Driven::Lost) => &self.counts.lost,
            Ok(Driven::Over(SagaStatus::Completed, _)) => &self.counts.completed,
            Ok(Driven::Over(SagaStatus::Unresolved, _)) => &self.counts.unresolved,
            Ok(Driven::Over(..)) => &self.counts.compensated,
            Err(error) => {
                tracing::warn!(key, %error, "failed to resume a saga");
                &self.counts.failed
            }
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    async fn drive_on<S: SagaStore>(
        &self,
        engine: &Engine<S>,
        claimed: ClaimedSaga,
        asked: Instant,
        mut permit: Option<OwnedSemaphorePermit>,
        room: Arc<Semaphore>,
    ) -> Result<Driven> {
        let mut held = match engine.hold(&claimed, asked) {
            Ok(held) => held,
            Err(error) => return engine.leave(&claimed, error).await,
        };
        if let Some(turn) = engine.is_suspect(&held) {
            let keep = SagaNext::Keep(engine.settings.lease);
            // A crash while it waits is none of its own: nothing of it is under way.
            if !engine.note(&mut held, keep).await? {
                return Ok(Driven::Lost);
            }
            drop(permit.take());
            let all = u32::try_from(self.settings.concurrency).unwrap_or(MOST_AT_ONCE);
            let alone = engine.under_lease(&held, false, room.acquire_many_owned(all));
            permit = tokio::select! {
                alone = alone => match alone {
                    Some(permits) => permits.ok(),
                    None => return Ok(Driven::Lost),
                },
                () = self.lifecycle.closing.cancelled() => None,
            };
            if permit.is_some() && !self.lifecycle.is_closing() {
                held.journal.begin(turn, held.now());
                if !engine.note(&mut held, keep).await? {
                    return Ok(Driven::Lost);
                }
            }
        }
        let _permit = permit;
        if self.lifecycle.is_closing() && engine.turn(&held.journal).is_some() {
            let is_held = engine.note(&mut held, SagaNext::After(Duration::ZERO)).await?;
            return Ok(if is_held { Driven::Waits } else { Driven::Lost });
        }
        engine.go_on(held, Patience::Unbounded, &self.lifecycle.closing).await
    }

    /// Rests, and no longer than until an instance in hand ends, which makes room.
    async fn rest(&self, wait: Duration, in_hand: &mut JoinSet<()>) {
        tokio::select! {
            () = self.lifecycle.closing.cancelled() => {}
            () = sleep(wait) => {}
            Some(_) = in_hand.join_next() => {}
        }
    }

    /// Says which instances have another list of steps: nobody with this one goes on with them.
    async fn look_for_others<S: SagaStore>(&self, engine: &Engine<S>, logged: &mut Vec<String>) {
        let (saga, steps) = (&*engine.saga, &*engine.fingerprint);
        let others = || engine.store.with_other_steps(saga, steps, NAMED);
        let others = match bounded_as("list instances with different steps", others).await {
            Ok(others) => others,
            // It is only said, and keeps no instance from going on.
            Err(error) => {
                tracing::warn!(saga, %error, "failed to list instances with different steps");
                return;
            }
        };
        for other in others.iter().filter(|other| !logged.contains(&other.key)) {
            tracing::warn!("{}", engine.other_steps(other));
        }
        self.counts.other_steps.store(others.len() as u64, Ordering::Relaxed);
        *logged = others.into_iter().map(|other| other.key).collect();
    }

    fn fails(&self, saga: &str, error: &Error) {
        if matches!(*self.state.borrow(), SagaWorkerState::Failing { .. }) {
            tracing::debug!(saga, %error, "polling the saga store failed again");
        } else {
            tracing::warn!(
                saga, %error,
                "polling the saga store failed; retrying with exponential backoff up to \
                 {LONGEST_PAUSE:?}"
            );
        }
        self.turn_to(SagaWorkerState::Failing { reason: error.to_string() });
    }

    fn turn_to(&self, state: SagaWorkerState) {
        self.state.send_if_modified(|current| {
            let changes = *current != state;
            current.clone_from(&state);
            changes
        });
    }
}
