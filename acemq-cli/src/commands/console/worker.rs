//! Runs confirmed actions, between their two entries in the audit log.
//!
//! A replay or discard takes only the previewed messages, which it recognizes by a hash of the
//! body, properties and headers. Messages that are identical in every byte cannot be told apart, so
//! if two consoles each replay one of a pair, both are replayed. A rate-limited replay of a classic
//! queue releases the skipped messages every 30 seconds, so that the broker's consumer timeout does
//! not end it.
//!
//! An action on a saga instance that has changed since the preview is refused. Resuming all
//! instances skips such ones, and reports their number.
//!
//! An action runs once, even after a double click or if two operators confirm it. Its preview
//! expires after 15 minutes. The files of discarded messages are never deleted.

mod tables;

use std::{
    collections::HashMap,
    fs,
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, SystemTime},
};

use acemq::{
    ErrorKind,
    consume::RateLimit,
    replay::{Peek, PeekHazard, ReplayBuilder, ReplayOutcome, ReplayReason},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tokio::{
    runtime::Handle,
    sync::mpsc,
    task::block_in_place,
    time::{sleep, timeout},
};

use super::{
    actions::{Action, Move, Order, State, Target, Task},
    app::{App, Indexed},
    arguments::Console,
    calls::ChangeError,
    snapshot::{Snapshot, id_of},
};
use crate::{
    avro::Registry,
    commands::dlq::archive,
    context::Context,
    exit::Exit,
    failure::{Failure, Result},
    guard::Guard,
    output::{counted, timestamp},
};

/// How long stopped actions may take to settle their messages at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// A batch for the index is full at this many messages, or bytes of bodies.
const BATCH: (usize, usize) = (200, 1024 * 1024);
/// A rate-limited replay holds the messages that it skips, and the broker's consumer timeout can be
/// as short as a minute. It therefore runs as several passes of this many seconds.
const PASS_SECONDS: u64 = 30;
/// How many ids an audit entry lists.
const AUDITED_IDS: usize = 1_000;

/// How an action ends.
type Ended = std::result::Result<State, ChangeError>;

/// The ids of what an action has changed.
#[derive(Clone, Default)]
struct Changed(Arc<Mutex<Vec<String>>>);

impl Changed {
    fn add(&self, id: &str) {
        let mut ids = self.0.lock();
        if ids.len() < AUDITED_IDS {
            ids.push(id.to_owned());
        }
    }
}

pub(super) struct Worker<'a> {
    pub(super) app: &'a App,
    pub(super) arguments: &'a Console,
    pub(super) context: &'a Context,
}

impl Worker<'_> {
    /// Runs until Ctrl-C, then stops the actions and waits for them.
    pub(super) async fn run(&self, mut orders: mpsc::UnboundedReceiver<Order>) -> Result {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.context.interrupt.requested() => break,
                Some(order) = orders.recv() => running.push(self.perform(order)),
                Some(()) = running.next() => {}
            }
        }
        self.app.actions.closing.cancel();
        timeout(DRAIN_TIMEOUT, running.count()).await.map(drop).map_err(|_elapsed| {
            Failure::new(Exit::TimedOut, format!("an action did not stop within {DRAIN_TIMEOUT:?}"))
                .help(
                    "nothing is lost, but replayed messages may also be in their dead-letter queue",
                )
        })
    }

    async fn perform(&self, order: Order) {
        let action = &order.action;
        let ended = match &action.task {
            Task::Read { queue, is_automatic } => {
                // A request that arrives during this read stays for the next sample.
                self.app
                    .snapshots
                    .lock()
                    .entry(queue.clone())
                    .and_modify(|indexed| indexed.request = None);
                let read = self.read(action, queue, *is_automatic).await;
                let mut snapshots = self.app.snapshots.lock();
                let indexed = snapshots.entry(queue.clone()).or_default();
                match read {
                    Ok(it) => {
                        *indexed =
                            Indexed { snapshot: Some(Arc::new(it)), failure: None, ..*indexed }
                    }
                    Err(failure) => indexed.failure = Some(Arc::new(failure)),
                }
                Ok(State::Done)
            }
            _ => self.audited(&order).await,
        };
        self.app.actions.finish(action, ended.unwrap_or_else(State::from));
        self.app.changed.send_replace(());
    }

    async fn audited(&self, order: &Order) -> Ended {
        let Order { action, peer, user, per_second } = order;
        let audit =
            self.app.audit.as_ref().ok_or_else(|| Failure::usage("the console is read-only"))?;
        let details: Map<_, _> = action
            .preview
            .details
            .iter()
            .map(|(name, value)| (name.replace(' ', "_"), json!(value)))
            .collect();
        let entry = |event: &str| {
            json!({
                "time": timestamp(SystemTime::now()),
                "event": event,
                "id": action.id,
                "action": action.task.name(),
                "title": action.preview.title,
                "user": user,
                "peer": peer,
                "broker": self.app.broker(),
                "details": details,
                "count": action.preview.count,
            })
        };
        audit
            .write(&entry("started"))
            .await
            .map_err(|failure| failure.during("nothing was changed"))?;
        let changed = Changed::default();
        let ended = match &action.task {
            _ if action.stop.is_cancelled() => Ok(State::Stopped),
            Task::Move(task) => self.replay(action, task, *per_second, &changed).await,
            Task::Retry { table, ids } => self.retry(action, table, ids, &changed).await,
            Task::Resolve(resolution) => self.resolve(action, resolution).await,
            Task::ResumeAll { resolutions, .. } => {
                self.resume_all(action, resolutions, &changed).await
            }
            Task::Read { .. } => Ok(State::Done),
        };
        let state = match ended.unwrap_or_else(State::from) {
            State::Failed(why) if action.progress().0 > 0 => State::Partial(why),
            state => state,
        };
        let mut entry = entry(state.name());
        entry["done"] = action.progress().0.into();
        entry["ids"] = Value::from(changed.0.lock().clone());
        if let Some(failure) = state.failure() {
            entry["error"] = failure.text().into();
        }
        // The action has had its effect, whatever happens to the log.
        if let Err(failure) = audit.write(&entry).await {
            action.unaudited.get_or_init(|| failure.during("the outcome was not logged"));
        }
        Ok(state)
    }

    fn guard(&self) -> Guard<'_> {
        let Console { broker, management, force, .. } = self.arguments;
        Guard::new(&self.app.mq, broker, management, *force, self.context)
    }

    async fn read(&self, action: &Action, queue: &str, is_automatic: bool) -> Result<Snapshot> {
        self.app.check_connection()?;
        let guard = self.guard();
        let is_quorum = guard.probe(queue).await? == Some(PeekHazard::Quorum);
        self.app.snapshots.lock().entry(queue.to_owned()).or_default().is_quorum = is_quorum;
        if (is_automatic || !self.app.may_act())
            && let Some(hazard) = self.side_effect(&guard, queue).await?
        {
            let why = match hazard {
                PeekHazard::Quorum => {
                    "it is a quorum queue, so reading republishes its messages and can reorder them"
                        .to_owned()
                }
                hazard => hazard.to_string(),
            };
            let text = format!("\"{queue}\" was not read: {why}");
            return Err(Failure::usage(text).help(match self.app.may_act() {
                true => "choose \"Read queue\" to read it if no message can be lost",
                false => "start the console without --read-only to read it",
            }));
        }
        let limit = self.arguments.index_limit;
        let peek = guard.peek(queue).await?.limit(limit);
        if let Some(queue) = self.app.mq.inspect_queue(queue).await? {
            guard.check_no_other_reader(&queue).await?;
            action.set_total(queue.messages.min(limit));
        }
        index(peek, action, Snapshot::create().await?, &self.app.registry()?).await
    }

    /// Why reading would republish messages or put them at risk. Stricter than the guard, which
    /// allows what the user has asked for.
    async fn side_effect(&self, guard: &Guard<'_>, queue: &str) -> Result<Option<PeekHazard>> {
        if let Some(hazard) = guard.probe(queue).await? {
            return Ok(Some(hazard));
        }
        // AMQP reveals auto-delete only to a user who may configure the queue.
        let Ok(management) = guard.management().await else { return Ok(None) };
        let details = management.queue(queue).await?;
        Ok(details.filter(|queue| queue.auto_delete).map(|_| PeekHazard::AutoDelete))
    }

    async fn replay(
        &self,
        action: &Action,
        task: &Move,
        per_second: Option<NonZeroU32>,
        changed: &Changed,
    ) -> Ended {
        let outdated = || {
            Failure::new(Exit::Failed, "the snapshot has changed since the preview")
                .help("nothing was changed; preview the action again")
        };
        let snapshot = self.app.snapshot(&task.queue, &task.snapshot).ok_or_else(outdated)?;
        let chosen = snapshot.fingerprints(&task.selection).await?;
        if chosen.len() as u64 != action.preview.count {
            return Err(outdated().into());
        }
        self.app.check_connection()?;
        let guard = self.guard();
        let queue = self.app.mq.inspect_queue(&task.queue).await?;
        // A message that is only held is skipped, but a consumer would compete for all of them.
        if let Some(queue) = queue.as_ref().filter(|queue| queue.consumers > 0) {
            guard.check_no_other_reader(queue).await?;
        }
        let depth = queue.map_or(0, |queue| queue.messages);
        let shortfall = snapshot.summary().shortfall(&task.selection, depth);
        let verdict = match &task.target {
            Target::Origin(home) => {
                self.replay_to(home, action, task, chosen, per_second, changed).await
            }
            Target::File(path) => {
                let discard = self.app.mq.replay(&*task.queue).discard();
                let discard = guard.replay(&task.queue, discard).await?.only(chosen);
                // If this fails, so does creating the file.
                _ = path.parent().map(fs::create_dir_all);
                let file = archive::create(path).map_err(|failure| {
                    failure.help("restart the console with a writable --discard-dir")
                })?;
                let changed = changed.clone();
                let discard =
                    discard.save_to(file).on_moved(move |message| changed.add(id_of(message)));
                let outcome = follow(discard, action).await;
                archive::remove_if_empty(path);
                verdict(&outcome?, action)
            }
        };
        let is_usable = match verdict {
            Ok(State::Done) => snapshot.remove(&task.selection).await.is_ok(),
            // The operator can try again, also on a quorum queue, which is not read automatically.
            Err(ChangeError::Failed(_)) if action.progress().0 == 0 => {
                snapshot.complete(snapshot.summary().unread).await.is_ok()
            }
            _ => false,
        };
        if !is_usable {
            // Only the queue knows what is left. The monitor reads it again.
            self.app.snapshots.lock().remove(&task.queue);
        }
        match (verdict?, shortfall) {
            (State::Done, Some(shortfall)) => {
                let shortfall = Failure::new(Exit::Failed, shortfall)
                    .help("read the queue again, and repeat the action");
                Ok(State::Partial(Arc::new(shortfall)))
            }
            (state, _) => Ok(state),
        }
    }

    async fn replay_to(
        &self,
        home: &str,
        action: &Action,
        task: &Move,
        chosen: Vec<String>,
        per_second: Option<NonZeroU32>,
        changed: &Changed,
    ) -> Ended {
        let mq = &self.app.mq;
        let guard = self.guard();
        let rate_limit = per_second.map(|rate| RateLimit::per_second(rate.get()));
        // A quorum queue's skipped messages are republished instead of held.
        let per_pass = match per_second {
            Some(rate) if guard.probe(&task.queue).await?.is_none() => {
                u64::from(rate.get()) * PASS_SECONDS
            }
            _ => u64::MAX,
        };
        let mut left = chosen;
        loop {
            let moved = Arc::new(Mutex::<HashMap<String, u64>>::default());
            let record = Arc::clone(&moved);
            let changed = changed.clone();
            let mut replay = guard.replay(&task.queue, mq.replay(home)).await?;
            replay = replay.only(left.clone()).limit(per_pass).on_moved(move |message| {
                changed.add(id_of(message));
                *record.lock().entry(message.fingerprint()).or_default() += 1;
            });
            if let Some(rate_limit) = &rate_limit {
                replay = replay.rate_limit(rate_limit.clone());
            }
            if task.reorders {
                replay = replay.allow_reorder();
            }
            if let Some(body) = &task.body {
                replay = replay.replace_body(body.clone(), None);
            }
            let outcome = follow(replay, action).await?;
            let mut moved = moved.lock();
            left.retain(|fingerprint| match moved.get_mut(fingerprint) {
                Some(count @ 1..) => {
                    *count -= 1;
                    false
                }
                _ => true,
            });
            if left.is_empty() || outcome.reason != ReplayReason::Limit {
                return verdict(&outcome, action);
            }
        }
    }
}

async fn index(
    peek: Peek,
    action: &Action,
    snapshot: Snapshot,
    registry: &Registry,
) -> Result<Snapshot> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut read = 0;
    let mut stored = Ok(());
    let scan = peek.scan(|message| {
        (bytes, read) = (bytes + message.body().len(), read + 1);
        batch.push(message);
        if batch.len() >= BATCH.0 || bytes >= BATCH.1 {
            // The callback is synchronous. Blocking it is the backpressure that bounds memory.
            stored =
                block_in_place(|| Handle::current().block_on(snapshot.insert(&batch, registry)));
            batch.clear();
            bytes = 0;
        }
        action.set_done(read);
        stored.is_ok() && !action.stop.is_cancelled()
    });
    let ready = scan.await?;
    stored?;
    snapshot.insert(&batch, registry).await?;
    snapshot.complete(ready.saturating_sub(read)).await?;
    Ok(snapshot)
}

/// Runs a pass until it ends or is stopped, and adds its count to the action's progress.
async fn follow(replay: ReplayBuilder, action: &Action) -> Result<ReplayOutcome> {
    let replay = replay.start()?;
    let (before, _) = action.progress();
    let outcome = loop {
        tokio::select! {
            outcome = replay.outcome() => break outcome,
            () = action.stop.cancelled() => break replay.close().await,
            () = sleep(PROGRESS_INTERVAL) => action.set_done(before + replay.progress().moved),
        }
    };
    action.set_done(before + outcome.moved);
    Ok(outcome)
}

/// The state of an action after its last pass.
fn verdict(outcome: &ReplayOutcome, action: &Action) -> Ended {
    let (done, total) = action.progress();
    let failure = |error: &acemq::Error| {
        let (exit, text) = (Exit::of(error.kind()), error.to_string());
        // The library advises an option that the console has as a tick.
        match text.split_once("; `allow_reorder()`") {
            Some((why, _)) => Failure::new(exit, why)
                .help("preview the replay again, and tick \"Replay out of order\""),
            None => Failure::new(exit, text),
        }
    };
    match (outcome.error(), total.saturating_sub(done)) {
        (Some(error), _) if is_in_doubt(error, outcome) => Err(ChangeError::InDoubt(
            failure(error).help("no message is lost, but a replay of the rest can repeat some"),
        )),
        (Some(error), _) => {
            Err(failure(error).help("the rest is still in the dead-letter queue").into())
        }
        (None, 0) => Ok(State::Done),
        (None, _) if outcome.reason == ReplayReason::Cancelled => Ok(State::Stopped),
        (None, missing) => {
            // AMQP does not reveal a message that a client has fetched and not yet acknowledged.
            let messages = counted(missing, "message");
            let text =
                format!("skipped {messages}: gone from the queue, or held by another client");
            let help = "a held message returns when that client releases it; read the queue again";
            Err(Failure::new(Exit::NotFound, text).help(help).into())
        }
    }
}

/// Whether the broker has left copies or acknowledgements unanswered.
fn is_in_doubt(error: &acemq::Error, outcome: &ReplayOutcome) -> bool {
    match error.kind() {
        // A copy has one queue, so a nack is final.
        ErrorKind::Rejected => false,
        ErrorKind::Lost if outcome.moved > 0 => true,
        _ => error.may_have_been_published(),
    }
}
