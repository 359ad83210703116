//! Every reader reads every kind of queue that it accepts 50 times. A consumer then loses its
//! connection while it holds the messages. Each must fare as in a control that nobody has read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use acemq::{Client, Consumer, HandlerError, Message, Queue, RetryPolicy, consume::Router};
use futures_util::future::join_all;
use parking_lot::Mutex;
use testkit::{Proxy, VirtualHost, eventually};
use tokio::sync::watch;

use super::{PATIENCE, Site, site};

const READS: usize = 50;
const JOBS: u32 = 4;
const DELAY: Duration = Duration::from_secs(20);

/// The time between two due times, which decides the order of the retries.
const SPACING: Duration = Duration::from_secs(1);

/// How late a busy machine may start a retry.
const LATE: Duration = Duration::from_secs(5);

/// Where the jobs are during the reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    QuorumDelay,
    ClassicDelay,
    QuorumDeadLetters,
    ClassicDeadLetters,
    ClassicWork,
}

use Kind::{ClassicDeadLetters, ClassicDelay, ClassicWork, QuorumDeadLetters, QuorumDelay};

const DELAYS: &[Kind] = &[QuorumDelay, ClassicDelay];
const FAILURES: &[Kind] = &[QuorumDelay, ClassicDelay, QuorumDeadLetters, ClassicDeadLetters];
const ALL: &[Kind] =
    &[QuorumDelay, ClassicDelay, QuorumDeadLetters, ClassicDeadLetters, ClassicWork];

impl Kind {
    /// The subscription's queue.
    fn home(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The queue that holds the jobs.
    fn queue(self) -> String {
        self.home()
            + match self {
                QuorumDelay => ".retry.quorum.20s",
                ClassicDelay => ".retry.20s",
                QuorumDeadLetters | ClassicDeadLetters => ".dlq",
                ClassicWork => "",
            }
    }

    fn is_delay(self) -> bool {
        DELAYS.contains(&self)
    }

    /// How many jobs are running when the connection is lost. The others are prefetched.
    fn running(self) -> u32 {
        if self.is_delay() { JOBS } else { 1 }
    }
}

#[derive(Clone, Copy)]
enum Reader {
    Peek,
    DryRun,
    /// A command for one kind. `HOME` is the subscription's queue, and `HOLDER` the one with the jobs.
    Command(&'static str),
    /// A search, which covers every kind at once.
    Trace,
    Console,
}

macro_rules! table {
    ($tier:literal: $($name:ident: $reader:expr, $kinds:expr;)*) => {$(
        #[tokio::test]
        #[ignore = $tier]
        async fn $name() {
            assert_reads_change_nothing($reader, $kinds).await;
        }
    )*};
}

table! { "slow":
    peek: Reader::Peek, ALL;
    filtered_dry_run: Reader::DryRun, ALL;
    retries_list: Reader::Command("retries list HOME"), DELAYS;
}

/// Each of these starts hundreds of processes, or loads as many pages.
mod soak {
    use super::*;

    table! { "soak":
        consume_peek: Reader::Command("consume HOLDER --peek --count 2"), ALL;
        dlq_list: Reader::Command("dlq list HOLDER --exact --limit 2"), ALL;
        dlq_show: Reader::Command("dlq show HOLDER --exact"), ALL;
        dlq_export: Reader::Command("dlq export HOLDER --exact"), ALL;
        dlq_dry_run: Reader::Command("dlq discard HOLDER --exact --search job- --dry-run"), ALL;
        retries_dry_run: Reader::Command("retries now HOME --reason down --dry-run"), DELAYS;
        trace: Reader::Trace, FAILURES;
        console: Reader::Console, FAILURES;
    }
}

async fn assert_reads_change_nothing(reader: Reader, kinds: &[Kind]) {
    // In turn, because waiting for the shared node to start blocks the thread.
    let (control, read) = (site().await, site().await);
    let (control, read) = tokio::join!(Scene::new(control, kinds), Scene::new(read, kinds));
    let reads = async {
        match reader {
            Reader::Trace => read.trace().await,
            Reader::Console => {
                let dead_letters = [QuorumDeadLetters, ClassicDeadLetters].map(Kind::queue);
                let Site { url, management, .. } = &read.site;
                crate::console::reading::read(url, management, &dead_letters, READS).await;
            }
            _ => _ = join_all(kinds.iter().map(|kind| read.read(reader, *kind))).await,
        }
        read.finish().await
    };
    let (control, read) = tokio::join!(control.finish(), reads);
    assert_eq!(read, control);
    for fate in control.values() {
        assert_eq!((&fate.order[..], fate.dead_letters), (&[0, 1, 2, 3][..], 0));
    }
}

/// A call of the handler.
#[derive(Clone, Debug)]
struct Run {
    kind: Kind,
    job: u32,
    attempt: u32,
    at: SystemTime,
}

/// What became of the jobs of one kind.
#[derive(Debug, PartialEq)]
struct Fate {
    /// The order in which the jobs first ran after the reads.
    order: Vec<u32>,
    /// Each job and attempt, sorted.
    runs: Vec<(u32, u32)>,
    dead_letters: u64,
}

struct Scene {
    _host: VirtualHost,
    site: Site,
    kinds: Vec<Kind>,
    proxy: Proxy,
    /// Connected through the proxy.
    service: Client,
    /// Those of the delay queues' kinds, which run from the start.
    consumers: Vec<Consumer>,
    runs: Arc<Mutex<Vec<Run>>>,
    /// Handlers wait for this, so that the connection is lost while they hold every job.
    may_succeed: watch::Sender<bool>,
}

impl Scene {
    async fn new((host, site): (VirtualHost, Site), kinds: &[Kind]) -> Self {
        let proxy = Proxy::in_front_of(&site.url).await;
        let service = acemq::connect(proxy.url_for(&site.url)).await.expect("a connection");
        let (runs, may_succeed) = Default::default();
        let mut scene = Self {
            _host: host,
            site,
            kinds: kinds.to_vec(),
            proxy,
            service,
            consumers: Vec::new(),
            runs,
            may_succeed,
        };
        for &kind in kinds {
            if kind == ClassicDeadLetters {
                let dead_letters = Queue::new(kind.queue()).classic();
                scene.site.mq.declare_queue(&dead_letters).await.expect("the queue");
            }
            let consumer = scene.subscribe(kind).await;
            match kind.is_delay() {
                true => scene.consumers.push(consumer),
                false => consumer.close().await.expect("closed"),
            }
        }
        let mut pace = tokio::time::interval(SPACING);
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        for job in 0..JOBS {
            pace.tick().await;
            for kind in kinds {
                let queue = if kind.is_delay() { kind.home() } else { kind.queue() };
                let send = scene.site.mq.send_to_queue(&queue, &job).message_type("job");
                send.id(format!("job-{job}")).await.expect("sent");
                scene.site.holds(&kind.queue(), u64::from(job) + 1).await;
            }
        }
        scene
    }

    async fn subscribe(&self, kind: Kind) -> Consumer {
        let (runs, may_succeed) = (Arc::clone(&self.runs), self.may_succeed.subscribe());
        let router = Router::new().on("job", move |message: Message<u32>| {
            let (job, attempt, at) = (*message.payload(), message.attempt(), SystemTime::now());
            runs.lock().push(Run { kind, job, attempt, at });
            let mut may_succeed = may_succeed.clone();
            async move {
                if kind.is_delay() && attempt == 1 {
                    return Err(HandlerError::from("down"));
                }
                may_succeed.wait_for(|may| *may).await.map(drop).map_err(|_| "ended".into())
            }
        });
        let policy = RetryPolicy::fixed(3, DELAY).wait_in_broker_from(SPACING);
        let policy = if kind == ClassicDelay { policy.wait_in_classic_queues() } else { policy };
        let subscribe = self.service.subscribe(kind.home(), router).retry(policy);
        // Retries start at their due times. A backlog starts in order only with one handler.
        let subscribe = subscribe.concurrency(if kind.is_delay() { 8 } else { 1 });
        let subscribe =
            if kind == ClassicWork { subscribe.queue(Queue::classic) } else { subscribe };
        subscribe.await.expect("a consumer")
    }

    async fn read(&self, reader: Reader, kind: Kind) {
        let (mq, queue) = (&self.site.mq, kind.queue());
        for _ in 0..READS {
            match reader {
                Reader::Peek => _ = mq.peek(&*queue).limit(2).messages().await.expect("a peek"),
                Reader::DryRun => {
                    let discard = mq.replay(kind.home()).out_of(&*queue).discard();
                    let outcome = discard.filter(|it| it.position() == 2).dry_run().await;
                    _ = outcome.expect("a dry run").into_result().expect("a dry run");
                }
                Reader::Command(line) => {
                    let line = line.replace("HOLDER", &queue).replace("HOME", &kind.home());
                    let ended = self.site.run(&line).await;
                    // The management API may still report the messages that the last run held, and
                    // a delay queue may be empty.
                    assert!(matches!(ended.code, Some(0 | 1 | 5)), "{line}: {ended:?}");
                    assert!(ended.code != Some(1) || ended.stderr.contains("another reader"));
                }
                Reader::Trace | Reader::Console => {}
            }
        }
    }

    async fn trace(&self) {
        for read in 0..READS {
            let ended = self.site.run("trace job-2 --read-quorum --json").await;
            if read == 0 {
                let text = ended.text();
                assert!(self.kinds.iter().all(|kind| text.contains(&kind.queue())), "{ended:?}");
            }
        }
    }

    /// The runs that follow the reads.
    fn later_runs(&self, kind: Kind) -> Vec<Run> {
        let is_later = |run: &&Run| run.kind == kind && (run.attempt > 1 || !kind.is_delay());
        self.runs.lock().iter().filter(is_later).cloned().collect()
    }

    async fn until_runs(&self, what: &str, count: impl Fn(Kind) -> u32) {
        eventually(what, PATIENCE, async || {
            self.kinds.iter().all(|&kind| self.later_runs(kind).len() >= count(kind) as usize)
        })
        .await;
    }

    async fn finish(&self) -> BTreeMap<Kind, Fate> {
        let mq = &self.site.mq;
        let mut consumers = Vec::new();
        for &kind in self.kinds.iter().filter(|kind| !kind.is_delay()) {
            if kind != ClassicWork {
                assert_eq!(mq.replay(kind.home()).await.expect("a replay").moved, u64::from(JOBS));
            }
            consumers.push(self.subscribe(kind).await);
        }
        self.until_runs("the consumers hold every job", Kind::running).await;
        self.proxy.reset();
        let rerun = |kind: Kind| if kind.is_delay() { 2 * JOBS } else { 1 };
        self.until_runs("the service has reconnected", rerun).await;
        self.may_succeed.send_replace(true);
        self.until_runs("every job has run again", |kind| kind.running() + JOBS).await;
        self.service.close().await.expect("closed");

        let mut fates = BTreeMap::new();
        for &kind in &self.kinds {
            assert_eq!(self.site.ready(&kind.home()).await, 0, "{kind:?}");
            let mut first = self.later_runs(kind);
            let mut seen = BTreeSet::new();
            first.retain(|run| seen.insert(run.job));
            let dead_letters = self.site.ready(&format!("{}.dlq", kind.home())).await;
            let all = Vec::from_iter(self.runs.lock().iter().filter(|it| it.kind == kind).cloned());
            for retry in first.iter().filter(|_| kind.is_delay()) {
                let failed = all.iter().find(|run| run.job == retry.job).expect("an attempt");
                let waited = retry.at.duration_since(failed.at).expect("a later time");
                // The broker's clock and the due time are each rounded to a millisecond.
                let early = Duration::from_millis(2);
                assert!((DELAY - early..DELAY + LATE).contains(&waited), "{retry:?}: {waited:?}");
            }
            let mut runs = Vec::from_iter(all.iter().map(|it| (it.job, it.attempt)));
            runs.sort_unstable();
            let order = first.iter().map(|run| run.job).collect();
            fates.insert(kind, Fate { order, runs, dead_letters });
        }
        fates
    }
}
