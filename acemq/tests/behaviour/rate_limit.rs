//! Rate limits that replicas share, on the in-memory store and a paused clock.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Client, Consumer, ConsumerBuilder, ErrorKind, Message, RetryPolicy, Saga,
    consume::{ConsumerState, RateLimit, Router},
    idempotency::{IdempotencyStore as _, MemoryIdempotencyStore},
    saga::{MemorySagaStore, StepContext},
    testing::MemoryBroker,
};
use futures_util::future::join_all;
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use testkit::stores::{Call, Fault, Scripted};
use tokio::time::{Instant, sleep, timeout};

const MILLI: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const AT_ONCE: Duration = Duration::ZERO;

/// A store behind a network, which can be down.
#[derive(Clone, Default)]
struct Remote(Scripted<MemoryIdempotencyStore>);

impl Remote {
    /// The same store, a millisecond away in each direction.
    fn distant(&self) -> Self {
        let store = Scripted::new(self.0.inner.clone());
        store.always(Call::Any, Fault::Delay(MILLI));
        store.after(Call::Any, |_| Fault::Delay(MILLI).strike());
        Self(store)
    }

    fn limit(&self, per_second: u32) -> RateLimit {
        RateLimit::per_second(per_second).shared(self.0.clone(), "api")
    }

    fn set_down(&self, is_down: bool) {
        if is_down { self.0.fail(Call::Any) } else { self.0.restore(Call::Any) }
    }
}

/// When the limited calls have started.
#[derive(Clone, Default)]
struct Starts(Arc<Mutex<Vec<Instant>>>);

impl Starts {
    fn add(&self) {
        self.0.lock().unwrap().push(Instant::now());
    }

    fn all(&self) -> Vec<Instant> {
        self.0.lock().unwrap().clone()
    }

    fn gaps(&self) -> Vec<Duration> {
        self.all().array_windows().map(|[earlier, later]| *later - *earlier).collect()
    }

    fn shortest_gap(&self) -> Duration {
        self.gaps().into_iter().min().unwrap()
    }
}

/// The queue `jobs`, whose consumers have one attempt for each message.
struct Jobs {
    broker: MemoryBroker,
    mq: Client,
    starts: Starts,
}

impl Jobs {
    async fn new() -> Self {
        let broker = MemoryBroker::new();
        let mq = acemq::connect(broker.url()).await.unwrap();
        Self { broker, mq, starts: Starts::default() }
    }

    /// Starts a replica whose consumer has the limit.
    async fn replica(&self, limit: RateLimit) -> Consumer {
        let call = async |starts: Starts, _: Message<String>| {
            starts.add();
            anyhow::Ok(())
        };
        let jobs =
            self.mq.subscribe("jobs", Router::with_state(self.starts.clone()).on("job", call));
        let jobs = jobs.concurrency(4).retry(RetryPolicy::none());
        jobs.consumer(|consumer| consumer.rate_limit(limit)).await.unwrap()
    }

    /// Starts a replica whose handler acquires the limit that a job names, unless that is `cancelled`.
    async fn acquiring(&self, store: &Remote, max_wait: Duration) -> Consumer {
        let call = move |(store, starts): (Remote, Starts), job: Message<String>| async move {
            if job.payload() != "cancelled" {
                let limit = RateLimit::per_second(1).shared(store.0, job.payload());
                limit.acquire_within(max_wait).await?;
                starts.add();
            }
            anyhow::Ok(())
        };
        let router = Router::with_state((store.clone(), self.starts.clone())).on("job", call);
        let inbox = store.0.inner.clone();
        let jobs = self.mq.subscribe("jobs", router).retry(RetryPolicy::none());
        jobs.consumer(|consumer| consumer.idempotent(inbox)).await.unwrap()
    }

    async fn send(&self, job: &str, count: usize) {
        for _ in 0..count {
            self.mq.send_to_queue("jobs", job).message_type("job").await.unwrap();
        }
    }

    /// Waits until `count` jobs have started in all, and expects no dead letter.
    async fn finish(self, count: usize) -> Starts {
        let done = async {
            while self.starts.all().len() < count {
                sleep(SECOND).await;
            }
        };
        let done = timeout(3 * HOUR, done).await;
        assert_eq!(self.broker.queue("jobs.dlq").unwrap().len(), 0);
        done.unwrap();
        self.mq.close().await.unwrap();
        self.starts
    }
}

// promise: RL-1
#[tokio::test(start_paused = true)]
async fn replicas_use_whole_rate_and_no_more() {
    for (per_second, interval) in [(1, SECOND), (20, 50 * MILLI), (200, 5 * MILLI)] {
        let (jobs, store) = (Jobs::new().await, Remote::default().distant());
        let _replicas = join_all([(); 3].map(|()| jobs.replica(store.limit(per_second)))).await;
        jobs.send("job", 100).await;
        let starts = jobs.finish(100).await;
        // At the backlog's end, a worker may have reserved a start for a job that another one takes.
        assert_eq!(starts.gaps()[..80], [interval; 80], "{per_second} a second");
        assert_eq!(starts.shortest_gap(), interval);
    }
}

#[tokio::test(start_paused = true)]
async fn distant_replica_is_not_starved() {
    for per_second in [1, 20, 100] {
        let (jobs, near) = (Jobs::new().await, Remote::default());
        let distant = near.distant();
        let _near = jobs.replica(near.limit(per_second)).await;
        let distant = jobs.replica(distant.limit(per_second)).await;
        jobs.send("job", 600).await;
        jobs.finish(600).await;
        let share = distant.counters().acknowledged;
        assert!(share > 100, "{share} of 600 at {per_second} a second");
    }
}

// promise: RL-1
#[tokio::test(start_paused = true)]
async fn different_rates_stay_below_the_higher() {
    let (jobs, store) = (Jobs::new().await, Remote::default());
    let _replicas = join_all([5, 10].map(|rate| jobs.replica(store.limit(rate)))).await;
    jobs.send("job", 100).await;
    assert_eq!(jobs.finish(100).await.shortest_gap(), 100 * MILLI);
}

// promise: RL-2
#[tokio::test(start_paused = true)]
async fn pause_holds_waiting_handlers_and_ends_without_burst() {
    let (store, local) = (Remote::default(), RateLimit::per_second(20));
    for limits in [[(); 3].map(|()| store.limit(20)), [(); 3].map(|()| local.clone())] {
        let (jobs, [first, second, pausing]) = (Jobs::new().await, limits);
        let _replicas = join_all([jobs.replica(first), jobs.replica(second)]).await;
        jobs.send("job", 100).await;
        sleep(SECOND + 10 * MILLI).await;
        let end = Instant::now() + 60 * SECOND;
        pausing.pause(60 * SECOND).await.unwrap();
        let before = jobs.starts.all().len();
        pausing.pause(SECOND).await.unwrap();
        let starts = jobs.finish(100).await;
        assert_eq!((starts.all()[before], starts.shortest_gap()), (end, 50 * MILLI));
    }
}

// promise: RL-3
#[tokio::test(start_paused = true)]
async fn store_outage_holds_consumer_without_attempt_or_burst() {
    let (jobs, store) = (Jobs::new().await, Remote::default());
    let replicas = join_all([(); 2].map(|()| jobs.replica(store.limit(1)))).await;
    jobs.send("job", 60).await;
    sleep(2_500 * MILLI).await;
    store.set_down(true);
    sleep(600 * SECOND).await;
    assert_eq!(jobs.starts.all().len(), 3);
    let waiting = ConsumerState::Waiting { reason: "the database is down".to_owned() };
    assert!(replicas.iter().all(|replica| replica.state() == waiting));

    // The outage is over for health even if no handler can start yet.
    store.set_down(false);
    store.limit(1).pause(60 * SECOND).await.unwrap();
    sleep(10 * SECOND).await;
    assert!(replicas.iter().all(|replica| replica.state() == ConsumerState::Receiving));
    assert_eq!(jobs.finish(60).await.shortest_gap(), SECOND);
}

#[tokio::test(start_paused = true)]
async fn paused_consumer_reads_limit_every_ten_seconds() {
    let (jobs, store) = (Jobs::new().await, Remote::default());
    store.limit(1).pause(HOUR).await.unwrap();
    let replica = jobs.replica(store.limit(1)).await;
    jobs.send("job", 1).await;
    sleep(SECOND).await;
    store.set_down(true);
    sleep(10 * SECOND).await;
    assert!(matches!(replica.state(), ConsumerState::Waiting { .. }));
}

#[tokio::test(start_paused = true)]
async fn shutdown_during_pause_or_outage_starts_nothing_and_does_not_wait() {
    for is_down in [false, true] {
        let (jobs, store) = (Jobs::new().await, Remote::default());
        store.limit(10).pause(HOUR).await.unwrap();
        store.set_down(is_down);
        let replica = jobs.replica(store.limit(10)).await;
        jobs.send("job", 10).await;
        sleep(SECOND).await;
        timeout(SECOND, replica.close()).await.unwrap().unwrap();
        assert_eq!((jobs.starts.all().len(), jobs.broker.queue("jobs").unwrap().len()), (0, 10));
    }
}

#[tokio::test(start_paused = true)]
async fn worker_without_message_uses_no_start() {
    let (jobs, store) = (Jobs::new().await, Remote::default());
    let _replica = jobs.replica(store.limit(1)).await;
    jobs.send("job", 6).await;
    sleep(6_500 * MILLI).await;
    assert_eq!(jobs.starts.all().len(), 6);
    assert_eq!(store.limit(1).wait_time().await.unwrap(), AT_ONCE);
}

// promise: RL-4
#[tokio::test(start_paused = true)]
async fn duplicate_and_dropped_messages_use_no_start() {
    let (jobs, store) = (Jobs::new().await, Remote::default());
    let _replica = jobs.acquiring(&store, 5 * SECOND).await;
    for _ in 0..20 {
        jobs.mq.send_to_queue("jobs", "api").message_type("job").id("same").await.unwrap();
    }
    jobs.send("cancelled", 200).await;
    jobs.send("api", 2).await;
    assert_eq!(jobs.finish(3).await.gaps(), [SECOND; 2]);
}

// promise: RL-4
#[tokio::test(start_paused = true)]
async fn long_pause_or_outage_snoozes_handler() {
    for is_down in [false, true] {
        let (jobs, store) = (Jobs::new().await, Remote::default());
        let replica = jobs.acquiring(&store, 5 * SECOND).await;
        if !is_down {
            store.limit(1).pause(600 * SECOND).await.unwrap();
        }
        store.set_down(is_down);
        jobs.send("api", 3).await;
        sleep(590 * SECOND).await;
        assert_eq!(jobs.starts.all().len(), 0);
        assert!(replica.counters().snoozed >= 3, "{:?}", replica.counters());
        store.set_down(false);
        assert!(jobs.finish(3).await.shortest_gap() >= SECOND);
    }
}

// promise: RL-4
#[tokio::test(start_paused = true)]
async fn silent_store_snoozes_handler_before_its_timeout() {
    let call = async |limit: RateLimit, job: Message<String>| match job.payload().as_str() {
        "acquire" => limit.acquire_within(5 * SECOND).await,
        _ => limit.wait_time().await.map(drop),
    };
    for job in ["acquire", "ask"] {
        let (jobs, store) = (Jobs::new().await, Remote::default());
        store.0.always(Call::Any, Fault::Hang);
        let replica = jobs.mq.subscribe("jobs", Router::with_state(store.limit(1)).on("job", call));
        let replica = replica.concurrency(3).retry(RetryPolicy::none());
        let replica = replica.consumer(|it| it.handler_timeout(10 * SECOND)).await.unwrap();
        jobs.send(job, 3).await;
        sleep(60 * SECOND).await;
        store.set_down(false);
        sleep(60 * SECOND).await;
        assert_eq!(replica.counters().acknowledged, 3, "{job}: {:?}", replica.counters());
        jobs.finish(0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn slow_store_admits_caller_that_does_not_wait() {
    let store = Remote::default();
    store.0.always(Call::Any, Fault::Delay(SECOND));
    store.limit(1).acquire_within(AT_ONCE).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn second_limit_of_subscription_is_refused() {
    let jobs = Jobs::new().await;
    let limit = |it: ConsumerBuilder<()>| it.rate_limit(RateLimit::per_second(10));
    let subscribe = || {
        let router = Router::new().on("job", async |_: Message<String>| anyhow::Ok(()));
        jobs.mq.subscribe("jobs", router).consumer(limit).consumer(limit)
    };
    for error in [subscribe().await.unwrap_err(), subscribe().partitions(2).await.unwrap_err()] {
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(error.to_string().contains("`acquire_within`"), "{error}");
    }
}

// promise: RL-4
#[tokio::test(start_paused = true)]
async fn long_pause_snoozes_saga_step() {
    let limit = Remote::default().limit(1);
    let end = Instant::now() + HOUR;
    limit.pause(HOUR).await.unwrap();
    let call =
        async |(): (), step: StepContext<RateLimit>| step.state().acquire_within(SECOND).await;
    let undo = async |(): (), _: StepContext<RateLimit>| anyhow::Ok(());
    let saga = Saga::durable("job", MemorySagaStore::new()).with_state(limit);
    let saga = saga.external_step("call", call, undo).retry(RetryPolicy::none()).build().unwrap();
    assert!(saga.run("j-1", &()).await.unwrap().is_complete());
    assert!(Instant::now() >= end);
}

#[tokio::test(start_paused = true)]
async fn throttled_tenant_occupies_no_handler() {
    let (jobs, store) = (Jobs::new().await, Remote::default());
    let _replica = jobs.acquiring(&store, AT_ONCE).await;
    let sent = Instant::now();
    jobs.send("tenant/large", 10).await;
    jobs.send("tenant/small", 1).await;
    let starts = jobs.finish(11).await.all();
    assert_eq!(starts[..2], [sent; 2], "the first job of each tenant");
    assert!(starts[10] >= sent + 9 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn asking_refusal_and_cancellation_use_no_start() {
    for limit in [RateLimit::per_second(1), Remote::default().limit(1)] {
        assert_eq!(limit.wait_time().await.unwrap(), AT_ONCE);
        limit.acquire_within(AT_ONCE).await.unwrap();
        let refused = limit.acquire_within(999 * MILLI).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Timeout);
        assert!(
            refused.to_string().ends_with("within 999ms: its next start is in 1s"),
            "{refused}"
        );
        timeout(400 * MILLI, limit.acquire_within(HOUR)).await.unwrap_err();
        assert_eq!(limit.wait_time().await.unwrap(), 600 * MILLI);
    }
}

#[tokio::test(start_paused = true)]
async fn callers_are_served_in_order_until_their_deadline() {
    let (limit, begun) = (Remote::default().limit(1), Instant::now());
    let acquire = async |_| {
        let acquired = limit.acquire_within(2_500 * MILLI).await;
        assert!(begun.elapsed() <= 2_500 * MILLI);
        acquired.ok().map(|()| begun.elapsed().as_secs())
    };
    assert_eq!(join_all((0..5).map(acquire)).await, [Some(0), Some(1), Some(2), None, None]);
}

#[tokio::test]
async fn zero_rate_is_config_error() {
    let error = Remote::default().limit(0).acquire_within(HOUR).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
}

// promise: RL-5
#[tokio::test(start_paused = true)]
async fn purge_deletes_only_unused_names() {
    let store = MemoryIdempotencyStore::new();
    let limit = |name| RateLimit::per_second(1).shared(store.clone(), name);
    limit("unused").acquire_within(AT_ONCE).await.unwrap();
    limit("paused").pause(HOUR).await.unwrap();
    sleep(SECOND).await;
    assert_eq!((store.size().await.unwrap(), store.purge_expired().await.unwrap()), (0, 1));
    assert!(limit("paused").wait_time().await.unwrap() > HOUR / 2);
}

#[tokio::test(start_paused = true)]
async fn metric_records_waits_by_first_part_of_name() {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let _local = metrics::set_default_local_recorder(&recorder);
    let store = MemoryIdempotencyStore::new();
    for name in ["tenant/a", "tenant/b", "tenant/a"] {
        RateLimit::per_second(1).shared(store.clone(), name).acquire_within(HOUR).await.unwrap();
    }
    let [(key, _, _, DebugValue::Histogram(waits))] = &snapshotter.snapshot().into_vec()[..] else {
        panic!("expected one histogram");
    };
    let labels = Vec::from_iter(key.key().labels().map(|label| (label.key(), label.value())));
    assert_eq!((key.key().name(), labels), ("acemq.rate.limit.wait", vec![("limit", "tenant")]));
    assert_eq!(Vec::from_iter(waits.iter().map(|wait| wait.into_inner())), [0.0, 0.0, 1.0]);
}
