//! Samples the broker and the database in the background, so that the overview never waits.
//!
//! Doctor's checks run at every sixth sample, after each action, and when outbox records start or
//! stop failing. A depth counts only ready messages if the queue has a snapshot, if queues were
//! named, or without the management API.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acemq::{
    ErrorKind, connection::ConnectionState, management::Management, outbox::OutboxStore as _,
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    app::{App, Indexed, Request},
    arguments::Console,
    calls::bounded_call,
    census::{Census, READ},
    readings::{Backlog, Reading},
    shared::copy,
    snapshot::Snapshot,
    stores::Stores,
};
use crate::{
    commands::{
        dlq::{DEAD_LETTERS, PARKED, home_of},
        doctor::{self, Finding, Status},
    },
    context::Context,
    exit::Exit,
    failure::{Failure, Result},
};

/// Doctor's checks cost more than a sample, so they run less often.
const SAMPLES_PER_CHECK: u32 = 6;
const TIMEOUT: Duration = Duration::from_secs(60);
/// How many queues are read automatically at once.
const AUTOMATIC_READS: usize = 2;

/// By queue, the snapshots on which no action runs, with their revisions.
type Resting = BTreeMap<String, (Arc<Snapshot>, u64)>;

pub(super) struct Monitor<'a> {
    pub(super) app: &'a App,
    pub(super) arguments: &'a Console,
    pub(super) context: &'a Context,
}

impl Monitor<'_> {
    /// Runs until it is dropped.
    pub(super) async fn run(&self) {
        let mut management = None;
        let mut absent = BTreeSet::new();
        let broker = self.repeat(async |is_check_due| {
            let is_down = matches!(self.app.readings.lock().queues, Some(Err(_)));
            let sampled = self.sample_broker(is_check_due || is_down, &mut management, &mut absent);
            if let Err(failure) = bounded("broker", sampled).await {
                let mut readings = self.app.readings.lock();
                readings.broker_findings = vec![Finding::failed("broker", copy(&failure))];
                readings.queues = Some(Err(Arc::new(failure)));
                readings.answered = readings.asked;
            }
        });
        let database = async {
            if let Some(stores) = &self.app.stores {
                self.repeat(async |is_check_due| self.sample_stores(stores, is_check_due).await)
                    .await;
            }
        };
        tokio::join!(broker, database);
    }

    /// Samples at each interval and after each action.
    async fn repeat(&self, mut sample: impl AsyncFnMut(bool)) {
        let usual = Duration::from_secs(if self.app.is_demo { 1 } else { 5 });
        let interval = self.arguments.refresh.unwrap_or(usual);
        let mut changed = self.app.changed.subscribe();
        let mut next_check = Instant::now();
        loop {
            let is_check_due = next_check <= Instant::now();
            sample(is_check_due).await;
            if is_check_due {
                next_check = Instant::now() + interval * SAMPLES_PER_CHECK;
            }
            tokio::select! {
                () = sleep(interval) => {}
                Ok(()) = changed.changed() => next_check = Instant::now(),
            }
        }
    }

    async fn sample_broker(
        &self,
        is_check_due: bool,
        management: &mut Option<Management>,
        absent: &mut BTreeSet<String>,
    ) -> Result {
        let Self { app, arguments, context } = self;
        let mq = &self.app.mq;
        if mq.consuming().current() == ConnectionState::Idle {
            // A lazy client connects on first use.
            mq.inspect_queue("amq.acemq-console").await?;
        }
        app.check_connection()?;
        let mut findings = Vec::new();
        if is_check_due && !app.is_demo {
            findings.push(doctor::version(mq));
            // Reaching it again reads the broker's secret files again.
            if let Some(known) = management.as_ref()
                && known.user().await.is_err_and(|error| error.kind() == ErrorKind::Authentication)
            {
                *management = None;
            }
            if management.is_none() {
                let reached = arguments.management.reach(&arguments.broker, mq, context).await;
                *app.management.lock() =
                    reached.as_ref().cloned().map_err(|failure| failure.text().to_owned());
                match reached {
                    Ok(reached) => *management = Some(reached),
                    Err(it) => findings.push(doctor::no_management(it, &arguments.management)),
                }
            }
        }
        if is_check_due {
            absent.clear();
        }
        // Only a sample that starts after a request can answer it.
        let (asked, is_awaited) = {
            let readings = app.readings.lock();
            (readings.asked, readings.is_awaited())
        };
        let mut requested = app.snapshots.lock().clone();
        requested.retain(|_, indexed| indexed.request.is_some());
        let resting = self.resting_snapshots();
        let depths = match management.as_ref().filter(|_| arguments.queue.is_empty()) {
            Some(management) => self.all_depths(management, &resting, is_awaited).await?,
            None => self.named_depths(absent).await?,
        };
        self.compare_snapshots(&depths, &resting);
        self.record_depths(&depths);
        self.read_queues(&depths, &requested)?;
        app.readings.lock().answered = asked;
        if is_check_due {
            let Console { queue, broker, .. } = arguments;
            doctor::check_connected(mq, management.as_ref(), queue, broker, &mut findings).await;
            if app.is_demo {
                // These checks need a management API, which the in-memory broker cannot have.
                findings.retain(|finding| finding.status != Status::Unknown);
            }
            app.readings.lock().broker_findings = self.with_config(findings);
        }
        Ok(())
    }

    fn resting_snapshots(&self) -> Resting {
        let all = self.app.snapshots.lock().clone().into_iter();
        all.filter(|(name, _)| self.app.actions.running_on(name).is_none())
            .filter_map(|(name, indexed)| {
                let snapshot = indexed.snapshot?;
                let revision = snapshot.summary().revision;
                Some((name, (snapshot, revision)))
            })
            .collect()
    }

    /// The management API lags by seconds. So the queue itself is asked if its count is compared
    /// with a snapshot, or if an operator is looking for new dead letters.
    async fn all_depths(
        &self,
        management: &Management,
        resting: &Resting,
        is_awaited: bool,
    ) -> Result<Vec<(String, u64)>> {
        let mut depths = Vec::new();
        for queue in management.queue_totals().await?.into_iter().filter(|queue| !queue.exclusive) {
            let held = queue.messages_unacknowledged.unwrap_or(0);
            let listed = queue.messages_ready.map(|ready| ready.saturating_add(held));
            let depth = if resting.contains_key(&queue.name) {
                self.ready(&queue.name).await.or(listed)
            } else if is_awaited && home_of(&queue.name).is_some() {
                self.ready(&queue.name).await.max(listed)
            } else {
                listed
            };
            depths.extend(depth.map(|depth| (queue.name, depth)));
        }
        Ok(depths)
    }

    /// `None` if the queue does not tell, for example because its node is down.
    async fn ready(&self, queue: &str) -> Option<u64> {
        Some(self.app.mq.inspect_queue(queue).await.ok()??.messages)
    }

    /// The broker logs an error whenever a missing queue is inspected, so those in `absent` are
    /// skipped.
    async fn named_depths(&self, absent: &mut BTreeSet<String>) -> Result<Vec<(String, u64)>> {
        let indexed = self.app.snapshots.lock().clone().into_iter();
        let mut names: BTreeSet<_> =
            indexed.filter_map(|(name, indexed)| indexed.snapshot.map(|_| name)).collect();
        for name in &self.arguments.queue {
            names.insert(name.clone());
            if home_of(name).is_none() {
                names.extend([DEAD_LETTERS, PARKED].map(|suffix| format!("{name}{suffix}")));
            }
        }
        let mut depths = Vec::new();
        for name in &names - absent {
            match self.app.mq.inspect_queue(&name).await {
                Ok(Some(queue)) => depths.push((name, queue.messages)),
                Err(error) if error.is_transient() => return Err(error.into()),
                // It may hold dead letters, so a search must not pass over it.
                Err(error) if home_of(&name).is_some() => {
                    let failure = Some(Arc::new(error.into()));
                    self.app.snapshots.lock().entry(name.clone()).or_default().failure = failure;
                    absent.insert(name);
                }
                // Doctor reports missing and refused queues.
                _ => _ = absent.insert(name),
            }
        }
        Ok(depths)
    }

    fn record_depths(&self, depths: &[(String, u64)]) {
        let mut readings = self.app.readings.lock();
        let mut before = readings.queues.take().and_then(Reading::ok).unwrap_or_default();
        let series = depths.iter().map(|(name, depth)| {
            let series = before.remove(name).unwrap_or_default();
            // Messages that the console holds while it reads are not counted as ready.
            let is_held = self.app.actions.running_on(name).is_some_and(|action| action.is_read());
            let depth = if is_held { series.latest().max(*depth) } else { *depth };
            (name.clone(), series.with(depth))
        });
        readings.queues = Some(Ok(series.collect()));
    }

    /// A sample that overlaps an action says nothing about its snapshot.
    fn compare_snapshots(&self, depths: &[(String, u64)], resting: &Resting) {
        for (name, (snapshot, revision)) in resting {
            let depth = depths.iter().find(|(sampled, _)| sampled == name);
            if self.app.actions.running_on(name).is_none() {
                snapshot.observe(*revision, depth.map_or(0, |(_, depth)| *depth));
            }
        }
    }

    /// Reads a dead-letter queue when it first holds messages, and on request if it has changed.
    fn read_queues(
        &self,
        depths: &[(String, u64)],
        requested: &BTreeMap<String, Indexed>,
    ) -> Result {
        let actions = &self.app.actions;
        let mut due = Vec::new();
        for (name, depth) in depths {
            if home_of(name).is_none() || actions.running_on(name).is_some() {
                continue;
            }
            match self.app.snapshots.lock().get_mut(name) {
                None if *depth > 0 => due.push((name, Request::Implied)),
                Some(indexed) if requested.contains_key(name) => match &indexed.snapshot {
                    Some(it) if it.summary().matches(*depth) => indexed.request = None,
                    _ => due.extend(indexed.request.map(|request| (name, request))),
                },
                _ => {}
            }
        }
        let reading = actions.started().iter().filter(|action| action.is_read()).count();
        due.truncate(AUTOMATIC_READS.saturating_sub(reading));
        due.into_iter()
            .try_for_each(|(name, request)| actions.read(name, request == Request::Implied))
    }

    async fn sample_stores(&self, stores: &Stores, mut is_check_due: bool) {
        let was_down = self.app.readings.lock().database_outage().is_some();
        for (table, outbox) in &stores.outboxes {
            let sample = async {
                let counts = bounded_call(outbox.counts()).await?;
                Result::Ok((counts, stores.failing(table, &counts).await?))
            };
            let sample = sample.await.map_err(Arc::new);
            let mut readings = self.app.readings.lock();
            let before = readings.outboxes.remove(table).and_then(Reading::ok);
            let (was_failing, pending) =
                before.map(|before| (before.failing > 0, before.pending)).unwrap_or_default();
            let reading = sample.map(|(counts, failing)| {
                // Until a retried record has failed again, the checks find that no relay takes it.
                is_check_due |= was_failing != (failing > 0);
                Backlog { counts, failing, pending: pending.with(counts.pending()) }
            });
            readings.outboxes.insert(table.clone(), reading);
        }
        let outage = self.app.readings.lock().database_outage();
        if let Some(outage) = outage {
            // Each further call would wait for the same timeout.
            let mut readings = self.app.readings.lock();
            let tables = stores.saga_tables().into_iter();
            readings.database_findings = vec![Finding::failed("database", copy(&outage))];
            readings.sagas = tables.map(|table| (table, Err(Arc::clone(&outage)))).collect();
            return;
        }
        if !is_check_due && !was_down {
            return;
        }
        for table in stores.saga_tables() {
            let found = Census::take(stores, &table, None, READ).await;
            self.app.readings.lock().sagas.insert(table, found.map_err(Arc::new));
        }
        let mut findings = Vec::new();
        let check = async {
            let Console { stores: checks, inbox_table, .. } = self.arguments;
            checks
                .check_open(&stores.database, inbox_table, &mut findings, TIMEOUT, self.context)
                .await;
            Ok(())
        };
        if let Err(failure) = bounded("database", check).await {
            findings.push(Finding::failed("database", failure));
        }
        self.app.readings.lock().database_findings = self.with_config(findings);
    }

    fn with_config(&self, mut findings: Vec<Finding>) -> Vec<Finding> {
        if let Some(file) = &self.context.config.flag {
            findings.iter_mut().for_each(|finding| finding.use_config(file));
        }
        findings
    }
}

async fn bounded(server: &str, work: impl Future<Output = Result>) -> Result {
    timeout(TIMEOUT, work).await.map_err(|_elapsed| {
        Failure::new(Exit::TimedOut, format!("the {server} did not respond within {TIMEOUT:?}"))
            .help("check the server load")
    })?
}
