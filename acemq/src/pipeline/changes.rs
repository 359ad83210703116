//! Reporting runs that another release started with other steps.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{name, plan::Plan, slip::Slip};
use crate::{
    envelope::{Envelope, text},
    error::Result,
    runtime::{Component, ComponentKind, Condition, Lifecycle, Phase, Report},
    util::{BoxFuture, counted, sync::Mutex},
};

/// The header with the steps that were declared where a run started. A route alone does not tell a
/// step that it omits on purpose from one that was added later.
const DECLARED_STEPS: &str = "x-acemq-declared-steps";

/// How long health reports a run after it was last seen.
const REPORTED_FOR: Duration = Duration::from_secs(300);
const INSPECT_EVERY: Duration = Duration::from_secs(5);
/// Step names come from messages, so their number needs a bound.
const MAX_WATCHED: usize = 64;

/// What runs have revealed about the steps of other releases.
#[derive(Default)]
pub(super) struct Changes {
    /// When a run that skips this added step was last seen.
    skipped: Mutex<BTreeMap<String, Instant>>,
    /// When a run was last seen that passes these two steps in this, their former, order.
    swapped: Mutex<BTreeMap<(String, String), Instant>>,
    /// The steps that runs name and this release does not declare.
    watched: Mutex<BTreeMap<String, Watched>>,
    has_watched: Notify,
    lifecycle: Lifecycle,
}

#[derive(Default)]
struct Watched {
    /// When a run was last seen that was started with this step and has yet to pass it.
    needed_at: Option<Instant>,
    problem: Option<String>,
}

/// How a run differs from the declared steps, because another release started it.
#[derive(Default)]
pub(super) struct Deviations<'a> {
    /// The added steps that it skips.
    skipped: Vec<&'a str>,
    /// Two steps that it passes in this order, which is no longer the declared one.
    swapped: Option<(&'a str, &'a str)>,
}

impl Deviations<'_> {
    pub(super) fn log_completion(&self, plan: &Plan, envelope: &Envelope) {
        let (message_id, correlation_id) = (envelope.id(), envelope.correlation_id());
        if !self.skipped.is_empty() {
            tracing::warn!(
                pipeline = plan.name,
                message_id,
                correlation_id,
                skipped = ?self.skipped,
                "a run has completed without steps that were added after it started"
            );
        }
        if let Some(swapped) = self.swapped {
            tracing::warn!(
                pipeline = plan.name,
                message_id,
                correlation_id,
                ?swapped,
                "a run has completed in the step order of the release that started it"
            );
        }
    }
}

impl Plan {
    /// Records the declared steps on the first message of a run.
    pub(super) fn stamp(&self, envelope: &mut Envelope) {
        envelope.unknown.insert(DECLARED_STEPS.to_owned(), self.declared.as_str().into());
    }

    /// Compares a run with the declared steps, and keeps its deviations for health.
    pub(super) fn observe(&self, envelope: &Envelope, slip: &Slip) -> Deviations<'_> {
        let started_with = text(&envelope.unknown, DECLARED_STEPS);
        if self.steps.is_empty() || started_with.as_ref() == Some(&self.declared) {
            return Deviations::default();
        }
        // An itinerary may have started in another pipeline.
        let started_with = match started_with.as_deref().and_then(|text| text.rsplit_once(':')) {
            Some((pipeline, steps)) if pipeline == self.name => Vec::from_iter(steps.split(',')),
            _ => Vec::new(),
        };
        let stops = slip.stops(self);
        let steps_from = |position| {
            let stops = stops.iter().skip(position).filter(|stop| stop.exchange == self.name);
            Vec::from_iter(stops.map(|stop| stop.routing_key))
        };
        let route = steps_from(0);
        let ahead = steps_from(slip.position());

        for step in route.iter().chain(&started_with).filter(|step| !self.declares_step(step)) {
            self.changes.watch(step, ahead.contains(step) && started_with.contains(step));
        }
        if started_with.is_empty() {
            return Deviations::default();
        }
        let is_skipped = |step: &&str| !started_with.contains(step) && !route.contains(step);
        let skipped = Vec::from_iter(self.steps.iter().map(String::as_str).filter(is_skipped));
        let seen = skipped.iter().map(|step| ((*step).to_owned(), Instant::now()));
        self.changes.skipped.lock().extend(seen);
        let swapped = self.swapped_in(&started_with, &route);
        let seen = swapped.map(|(first, second)| ((first.into(), second.into()), Instant::now()));
        self.changes.swapped.lock().extend(seen);
        Deviations { skipped, swapped }
    }

    /// Finds two declared steps whose order is reversed in both lists. A route that reverses them by
    /// itself was chosen by its sender.
    fn swapped_in(&self, started_with: &[&str], route: &[&str]) -> Option<(&str, &str)> {
        let steps = || self.steps.iter().map(String::as_str);
        let mut reversed = steps()
            .enumerate()
            .flat_map(|(index, step)| steps().skip(index + 1).map(move |later| (later, step)));
        reversed.find(|&pair| has_in_order(started_with, pair) && has_in_order(route, pair))
    }

    /// Starts inspecting the queues of undeclared steps, and adds the pipeline to health.
    pub(super) fn watch_changes(self: &Arc<Self>) {
        if !self.client.register(Phase::Producers, self) {
            return;
        }
        let plan = Arc::clone(self);
        let task =
            async move { plan.changes.lifecycle.unless_closing(plan.inspect_forever()).await };
        self.changes.lifecycle.spawn(task, || ());
    }

    async fn inspect_forever(&self) {
        loop {
            let steps = Vec::from_iter(self.changes.watched.lock().keys().cloned());
            if steps.is_empty() {
                self.changes.has_watched.notified().await;
            }
            for step in steps {
                self.inspect(&step).await;
            }
            sleep(INSPECT_EVERY).await;
        }
    }

    async fn inspect(&self, step: &str) {
        let queue = self.queue_of(step);
        // Health reports a broker outage by itself.
        let Ok(info) = self.client.inspect_queue(&queue).await else { return };
        let mut all = self.changes.watched.lock();
        let Some(watched) = all.get_mut(step) else { return };
        let problem = match info {
            Some(info) => (info.messages > 0 && info.consumers == 0).then(|| {
                format!(
                    "{} in the queue of the step \"{step}\", which has no consumer and is not \
                     declared here; `acemq doctor {queue}` prints the command that moves them",
                    counted(info.messages, "run")
                )
            }),
            None if watched.needed_at.is_some_and(is_recent) => Some(format!(
                "runs are routed to the removed step \"{step}\", whose queue does not exist; \
                 declare {queue} again and bind it with the key \"{step}\""
            )),
            None => return drop(all.remove(step)),
        };
        if let (None, Some(problem)) = (&watched.problem, &problem) {
            tracing::warn!(pipeline = self.name, "{problem}");
        }
        watched.problem = problem;
    }
}

impl Changes {
    fn watch(&self, step: &str, is_needed: bool) {
        let mut all = self.watched.lock();
        if name::is_valid(step) && (all.len() < MAX_WATCHED || all.contains_key(step)) {
            let watched = all.entry(step.to_owned()).or_default();
            watched.needed_at = is_needed.then(Instant::now).or(watched.needed_at);
            self.has_watched.notify_one();
        }
    }

    pub(super) fn stop(&self) {
        self.lifecycle.stop();
    }
}

fn has_in_order(steps: &[&str], (first, second): (&str, &str)) -> bool {
    steps.iter().skip_while(|step| **step != first).any(|step| *step == second)
}

fn is_recent(at: Instant) -> bool {
    at.elapsed() < REPORTED_FOR
}

impl Component for Plan {
    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.changes.lifecycle.shutdown(deadline).await;
            Ok(())
        })
    }

    /// A pipeline without problems is represented by its steps.
    fn report(&self) -> Option<Report> {
        let Changes { skipped, swapped, watched, lifecycle, .. } = &self.changes;
        let mut problems =
            Vec::from_iter(watched.lock().values().filter_map(|queue| queue.problem.clone()));
        problems.extend(skipped.lock().iter().filter(|(_, at)| is_recent(**at)).map(
            |(step, _)| {
                format!("runs skip the step \"{step}\", because a release without it started them")
            },
        ));
        problems.extend(swapped.lock().iter().filter(|(_, at)| is_recent(**at)).map(
            |((first, second), _)| {
                format!(
                    "runs pass the step \"{first}\" before \"{second}\", because a release with \
                     that order started them"
                )
            },
        ));
        (!problems.is_empty() && !lifecycle.is_closing()).then(|| {
            Report::new(
                ComponentKind::Pipeline,
                &self.name,
                Condition::Degraded(problems.join("; ")),
            )
        })
    }
}
