//! Starts, kills and tracks the worker processes.

use std::{
    collections::BTreeMap,
    os::unix::process::ExitStatusExt as _,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use testkit::Signal;
use tokio::{
    process::{Child, ChildStdin, Command},
    time::{Instant, sleep, timeout},
};

use crate::{
    entities::OrderedRelay,
    ledger::Event,
    role::{CrashPoint, Role},
    run_log::RunLog,
};

/// The timeout of a worker's graceful shutdown.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(40);
/// A worker aborts on a random visit to its crash point, up to this one.
const MAX_VISITS: u32 = 8;
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const SIGABRT: i32 = 6;

/// The settings shared by all workers of a run.
pub(crate) struct WorkerSettings {
    pub(crate) program: PathBuf,
    pub(crate) run: String,
    pub(crate) broker: String,
    pub(crate) database: String,
    pub(crate) lease: Duration,
    pub(crate) transactional: bool,
    pub(crate) batch: bool,
    pub(crate) shared: bool,
    pub(crate) ordered: Option<OrderedRelay>,
    pub(crate) default_relay: bool,
    pub(crate) partitions: Option<u32>,
    /// Orders per second, or `None` for no limit.
    pub(crate) rate: Option<u32>,
    /// The path of libfaketime, if clocks will be shifted.
    pub(crate) faketime: Option<PathBuf>,
}

/// The cause of a worker process's exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// It shut down gracefully.
    Closed,
    /// It was killed, or its shutdown timed out.
    Killed,
    /// It aborted at a crash point.
    Died(CrashPoint),
}

/// A worker process that has exited.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) ending: Exit,
}

pub(crate) struct Fleet<'a> {
    common: WorkerSettings,
    run_log: &'a RunLog,
    random: fastrand::Rng,
    workers: Vec<Worker>,
    /// The number of processes started in each slot of a role.
    generations: BTreeMap<(Role, usize), u32>,
    /// The number of victims started per role, which selects the next crash point.
    armed: BTreeMap<Role, usize>,
    ended: Vec<Process>,
}

struct Worker {
    role: Role,
    slot: usize,
    process: String,
    point: Option<CrashPoint>,
    paused_until: Option<Instant>,
    child: Child,
    /// Closing it asks the worker to shut down.
    input: Option<ChildStdin>,
}

impl Worker {
    fn signal(&self, signal: Signal) {
        if let Some(id) = self.child.id() {
            testkit::signal(id, signal);
        }
    }
}

impl<'a> Fleet<'a> {
    pub(crate) fn new(common: WorkerSettings, run_log: &'a RunLog, random: fastrand::Rng) -> Self {
        Self {
            common,
            run_log,
            random,
            workers: Vec::new(),
            generations: BTreeMap::new(),
            armed: BTreeMap::new(),
            ended: Vec::new(),
        }
    }

    /// Starts all replicas of a role. Every second victim process aborts at a crash point, and the
    /// others wait to be killed.
    pub(crate) fn start_replicas(&mut self, role: Role, victims: &[Role]) -> Result<()> {
        (1..=role.replicas()).try_for_each(|slot| self.start(role, slot, victims.contains(&role)))
    }

    /// Starts one extra worker without a crash point.
    pub(crate) fn start_undisturbed(&mut self, role: Role) -> Result<()> {
        self.start(role, role.replicas() + 1, false)
    }

    pub(crate) fn start(&mut self, role: Role, slot: usize, is_victim: bool) -> Result<()> {
        let generation = self.generations.entry((role, slot)).or_default();
        *generation += 1;
        let process = format!("{}-{slot}.{generation}", role.name());
        let point = if is_victim { self.next_point(role) } else { None };
        let folder = self.run_log.folder();
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(folder.join(format!("{}-{slot}.log", role.name())))
            .context("open a worker's log")?;
        let mut command = Command::new(&self.common.program);
        command
            .args(["work", "--role", role.name(), "--life", &process, "--run", &self.common.run])
            .args(["--broker", &self.common.broker, "--database", &self.common.database])
            .args(["--lease", &self.common.lease.as_millis().to_string()])
            .args(["--seed", &self.random.u64(..).to_string()])
            .arg("--ledger")
            .arg(self.run_log.ledger_of(&process));
        if self.common.batch {
            command.arg("--batch");
        }
        if self.common.shared {
            command.arg("--shared");
        }
        if self.common.transactional {
            command.arg("--transactional");
        }
        if let Some(relay) = self.common.ordered {
            command.args(["--ordered", &relay.name()]);
        }
        if self.common.default_relay {
            command.arg("--default-relay");
        }
        if let Some(count) = self.common.partitions {
            command.args(["--partitions", &count.to_string()]);
        }
        if let Some(rate) = self.common.rate {
            command.args(["--rate", &rate.to_string()]);
        }
        if let Some(library) = self.common.faketime.as_ref().filter(|_| !role.needs_true_clock()) {
            command
                .env("LD_PRELOAD", library)
                .env("FAKETIME_TIMESTAMP_FILE", self.clock_of(role, slot))
                .env("FAKETIME_CACHE_DURATION", "1")
                .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        if let Some(point) = point {
            let nth = self.random.u32(1..=MAX_VISITS).to_string();
            command.args(["--point", &point.name(), "--nth", &nth]);
        }
        command
            .stdin(Stdio::piped())
            .stdout(log.try_clone().context("share a worker's log")?)
            .stderr(log)
            .kill_on_drop(true);
        let mut child = command.spawn().with_context(|| format!("start {process}"))?;
        let plan = point.map(|point| format!(", to die at {}", point.name())).unwrap_or_default();
        self.run_log.record(format_args!("start {process}{plan}"))?;
        let input = child.stdin.take();
        self.workers.push(Worker { role, slot, process, point, paused_until: None, child, input });
        Ok(())
    }

    fn next_point(&mut self, role: Role) -> Option<CrashPoint> {
        let armed = self.armed.entry(role).or_default();
        let turn = *armed;
        *armed += 1;
        let points = role.points();
        points.iter().copied().cycle().nth(turn / 2).filter(|_| turn.is_multiple_of(2))
    }

    /// Kills a random victim and starts its replacement. One with a crash point is left to reach it.
    pub(crate) async fn kill_one(&mut self, victims: &[Role]) -> Result<()> {
        let candidates: Vec<usize> = (0..self.workers.len())
            .filter(|index| {
                let worker = &self.workers[*index];
                victims.contains(&worker.role) && worker.point.is_none()
            })
            .collect();
        let Some(index) = self.random.choice(candidates) else { return Ok(()) };
        let (role, slot) = self.kill(index).await?;
        self.start(role, slot, true)
    }

    /// Kills the worker in this slot and starts its replacement.
    pub(crate) async fn kill_at(&mut self, role: Role, slot: usize) -> Result<()> {
        self.kill(self.index_of(role, slot)?).await?;
        self.start(role, slot, true)
    }

    /// Starts a graceful shutdown of the worker in this slot. [`reap`](Self::reap) replaces it.
    pub(crate) fn replace(&mut self, role: Role, slot: usize) -> Result<()> {
        let index = self.index_of(role, slot)?;
        self.workers[index].input = None;
        self.run_log.record(format_args!("deploy over {}", self.workers[index].process))
    }

    /// Returns a worker that is still shutting down, if any.
    pub(crate) fn closing(&self) -> Option<&str> {
        self.workers.iter().find(|worker| worker.input.is_none()).map(|worker| &*worker.process)
    }

    /// Sends `SIGSTOP` to the worker in this slot. The first [`reap`](Self::reap) after `length`
    /// resumes it.
    pub(crate) fn pause(&mut self, role: Role, slot: usize, length: Duration) -> Result<()> {
        let index = self.index_of(role, slot)?;
        let worker = &mut self.workers[index];
        worker.signal(Signal::STOP);
        worker.paused_until = Some(Instant::now() + length);
        self.run_log.record(format_args!("pause {} for {length:?}", worker.process))
    }

    pub(crate) fn has_paused(&self) -> bool {
        self.workers.iter().any(|worker| worker.paused_until.is_some())
    }

    /// Offsets the clock of this slot's current and future processes.
    pub(crate) fn shift_clock(&self, role: Role, slot: usize, seconds: i32) -> Result<()> {
        let file = self.clock_of(role, slot);
        // The rename keeps the worker from reading a partial file.
        let new = file.with_extension("new");
        std::fs::write(&new, format!("{seconds:+}\n")).context("write a worker's clock")?;
        std::fs::rename(new, file).context("set a worker's clock")?;
        self.run_log
            .record(format_args!("the clock of {}-{slot} is {seconds:+} s off", role.name()))
    }

    fn clock_of(&self, role: Role, slot: usize) -> PathBuf {
        self.run_log.folder().join(format!("{}-{slot}.clock", role.name()))
    }

    /// The slot and name of each of a role's workers.
    pub(crate) fn running(&self, role: Role) -> Vec<(usize, String)> {
        let workers = self.workers.iter().filter(|worker| worker.role == role);
        workers.map(|worker| (worker.slot, worker.process.clone())).collect()
    }

    pub(crate) fn index_of(&self, role: Role, slot: usize) -> Result<usize> {
        let is_meant = |worker: &Worker| (worker.role, worker.slot) == (role, slot);
        self.workers.iter().position(is_meant).context("a place of the crew is empty")
    }

    pub(crate) async fn kill(&mut self, index: usize) -> Result<(Role, usize)> {
        let mut worker = self.workers.swap_remove(index);
        self.run_log.record(format_args!("kill -9 of {}", worker.process))?;
        // The process may have just exited.
        let _ = worker.child.start_kill();
        let status = worker.child.wait().await.context("wait for a worker")?;
        let slot = (worker.role, worker.slot);
        self.record_exit(worker, status, true)?;
        Ok(slot)
    }

    /// Replaces workers that aborted or shut down, and resumes those whose pause has ended.
    ///
    /// # Errors
    /// If a worker exited in any other way, which no fault should cause.
    pub(crate) fn reap(&mut self) -> Result<()> {
        for index in (0..self.workers.len()).rev() {
            let worker = &mut self.workers[index];
            if worker.paused_until.take_if(|until| *until <= Instant::now()).is_some() {
                worker.signal(Signal::CONT);
            }
            let Some(status) = worker.child.try_wait()? else { continue };
            let worker = self.workers.swap_remove(index);
            let (role, slot, is_deployed) = (worker.role, worker.slot, worker.input.is_none());
            self.record_exit(worker, status, false)?;
            self.start(role, slot, !is_deployed)?;
        }
        Ok(())
    }

    /// Polls until `find` has a result, and meanwhile replaces the workers that exit.
    pub(crate) async fn wait_for<T>(
        &mut self,
        what: &str,
        mut find: impl AsyncFnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        self.run_log.record(format_args!("wait for {what}"))?;
        let end = Instant::now() + WAIT_TIMEOUT;
        loop {
            if let Some(found) = find().await? {
                return Ok(found);
            }
            ensure!(Instant::now() < end, "timed out after {WAIT_TIMEOUT:?} waiting for {what}");
            sleep(POLL_INTERVAL).await;
            self.reap()?;
        }
    }

    /// Waits until the writers have committed more than `count` transactions, and returns how many.
    pub(crate) async fn wait_for_commit(&mut self, count: usize) -> Result<usize> {
        let run_log = self.run_log;
        let more = async || {
            let committed = run_log.lines(Event::Committed)?.len();
            Ok((committed > count).then_some(committed))
        };
        self.wait_for("a commit", more).await
    }

    fn record_exit(&mut self, worker: Worker, status: ExitStatus, killed: bool) -> Result<()> {
        let Worker { role, slot, process, point, input, .. } = worker;
        let ending = match (status.signal(), point) {
            (Some(SIGABRT), Some(point)) => Exit::Died(point),
            // A lethal order.
            (Some(SIGABRT), None) if role == Role::Inspector => Exit::Died(CrashPoint::InHandler),
            (Some(_), _) if killed => Exit::Killed,
            _ if input.is_none() && status.success() => Exit::Closed,
            // Its shutdown timed out, as it may while a server is unavailable.
            _ if input.is_none() && status.code() == Some(1) => Exit::Killed,
            _ => bail!("{process} ended by itself ({status}); see {}-{slot}.log", role.name()),
        };
        self.run_log.record(format_args!("{process} has ended: {ending:?}"))?;
        self.ended.push(Process { name: process, role, ending });
        Ok(())
    }

    /// Kills all workers of a role.
    pub(crate) async fn kill_all(&mut self, role: Role) -> Result<()> {
        while let Some(index) = self.workers.iter().position(|worker| worker.role == role) {
            self.kill(index).await?;
        }
        Ok(())
    }

    /// Shuts down all workers of a role gracefully and waits for them.
    pub(crate) async fn close(&mut self, role: Role) -> Result<()> {
        let (closing, others) = self.workers.drain(..).partition(|worker| worker.role == role);
        self.workers = others;
        self.shut_down(closing).await
    }

    /// Shuts down the worker in this slot gracefully, without a replacement.
    pub(crate) async fn close_at(&mut self, role: Role, slot: usize) -> Result<()> {
        let worker = self.workers.swap_remove(self.index_of(role, slot)?);
        self.shut_down(vec![worker]).await
    }

    async fn shut_down(&mut self, mut closing: Vec<Worker>) -> Result<()> {
        for worker in &mut closing {
            self.run_log.record(format_args!("close {}", worker.process))?;
            worker.input = None;
        }
        for mut worker in closing {
            let process = worker.process.clone();
            let ended = timeout(CLOSE_TIMEOUT, worker.child.wait()).await;
            let status =
                ended.with_context(|| format!("{process} did not end in {CLOSE_TIMEOUT:?}"))??;
            if status.signal() == Some(SIGABRT) {
                self.record_exit(worker, status, false)?;
                continue;
            }
            ensure!(status.success(), "{process} did not end in an orderly way ({status})");
            self.ended.push(Process { name: process, role: worker.role, ending: Exit::Closed });
        }
        Ok(())
    }

    /// Lists the kills and crash points that have not happened yet.
    pub(crate) fn untried(&self, victims: &[Role]) -> Vec<String> {
        let mut untried = Vec::new();
        for role in victims {
            let processes = self.ended.iter().filter(|process| process.role == *role);
            let tried: Vec<Exit> = processes.map(|process| process.ending).collect();
            if !tried.contains(&Exit::Killed) {
                untried.push(format!("no {} was killed", role.name()));
            }
            for point in role.points() {
                if !tried.contains(&Exit::Died(*point)) {
                    untried.push(format!("no {} died at {}", role.name(), point.name()));
                }
            }
        }
        untried
    }

    /// Returns every process that has exited.
    pub(crate) fn into_processes(self) -> Vec<Process> {
        self.ended
    }

    pub(crate) fn ended(&self) -> &[Process] {
        &self.ended
    }
}
