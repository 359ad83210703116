//! Waiting for a flow, and seeded faults.

use std::{
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    BoxError, Client, ErrorKind, HandlerError, Message, OutboxRelay, Queue, RetryPolicy,
    consume::{ConsumeContext, ConsumeInterceptor, Router, Settlement},
    idempotency::MemoryIdempotencyStore,
    outbox::MemoryOutboxStore,
    testing::{Faults, MemoryBroker},
};
use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep};

const HOUR: Duration = Duration::from_secs(3_600);

/// The time, queue, payload and redelivery flag of each handler call.
type Calls = Vec<(Duration, &'static str, u32, bool)>;

/// Passes ten messages through an outbox to `orders`, whose handler fails once for every third and
/// records a message for `bills`.
async fn flow(broker: &MemoryBroker, is_idempotent: bool) -> Result<Calls, BoxError> {
    let mq = acemq::connect(broker.url()).await?;
    let (outbox, calls, started) = (MemoryOutboxStore::new(), Arc::default(), Instant::now());
    broker.watch_outbox(outbox.clone());
    let mut consumers = Vec::new();
    for queue in ["orders", "bills"] {
        mq.declare_queue(&Queue::new(queue).dead_letters()).await?;
        let retry = RetryPolicy::exponential(3, Duration::from_secs(1), HOUR);
        let mut consumer = mq.consumer::<u32>(queue).retry(retry);
        if is_idempotent {
            consumer = consumer.idempotent(MemoryIdempotencyStore::new());
        }
        let state: (Client, _, Arc<Mutex<Calls>>) =
            (mq.clone(), outbox.clone(), Arc::clone(&calls));
        let handle = move |message: Message<u32>| {
            let (mq, outbox, calls) = state.clone();
            async move {
                let n = *message.payload();
                if queue == "orders" && n.is_multiple_of(3) && message.attempt() == 1 {
                    return Err(HandlerError::from("not yet"));
                }
                calls.lock().unwrap().push((started.elapsed(), queue, n, message.redelivered()));
                if queue == "orders" {
                    outbox.add(&mq.publisher("", "bills").record(&n).await?);
                }
                Ok(())
            }
        };
        consumers.push(consumer.start(handle).await?);
    }
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    for n in 0..10_u32 {
        outbox.add(&mq.publisher("", "orders").record(&n).await?);
    }

    broker.wait_until_idle(HOUR).await?;
    let seen = calls.lock().unwrap().clone();
    sleep(Duration::from_secs(40)).await;
    assert_eq!(*calls.lock().unwrap(), seen, "the flow continued after it was idle");
    assert!(broker.queues().iter().all(|queue| queue.messages == 0), "{:?}", broker.queues());
    mq.close().await?;
    Ok(seen)
}

fn payloads(calls: &Calls, queue: &str) -> Vec<u32> {
    calls.iter().filter(|call| call.1 == queue).map(|call| call.2).collect()
}

async fn bills_once(broker: &MemoryBroker, is_idempotent: bool) -> Result<(), BoxError> {
    let mut billed = payloads(&flow(broker, is_idempotent).await?, "bills");
    billed.sort_unstable();
    if billed == Vec::from_iter(0..10) { Ok(()) } else { Err(format!("billed {billed:?}").into()) }
}

async fn failure_of(run: impl Future<Output = ()>) -> String {
    *AssertUnwindSafe(run).catch_unwind().await.unwrap_err().downcast().unwrap()
}

#[tokio::test(start_paused = true)]
async fn wait_until_idle_follows_flow_through_outbox() {
    bills_once(&MemoryBroker::new(), false).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn wait_until_idle_waits_for_due_records_only() {
    let (broker, outbox) = (MemoryBroker::new(), MemoryOutboxStore::new());
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("timeouts")).await.unwrap();
    broker.watch_outbox(outbox.clone());
    let timeouts = mq.publisher::<u32>("", "timeouts");
    outbox.add(&timeouts.record(&7).id("late").after(HOUR).await.unwrap());
    broker.wait_until_idle(Duration::ZERO).await.unwrap();

    sleep(HOUR).await;
    let error = broker.wait_until_idle(HOUR).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(error.to_string().contains("an outbox with 1 unpublished record"), "{error}");

    let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    broker.wait_until_idle(HOUR).await.unwrap();
    assert_eq!(broker.queue("timeouts").unwrap().len(), 1);
    let recorded = outbox.records()[0].to_message::<u32>().await.unwrap();
    assert_eq!((recorded.id(), *recorded.payload()), ("late", 7));
}

#[tokio::test(start_paused = true)]
async fn idempotent_flow_survives_all_faults() {
    Faults::all().run(async |broker| bills_once(&broker, true).await).await;
    let often = Faults::none().duplicates(1.0).reordering(1.0).crashes(1.0).lost_confirms(1.0);
    often.seeds(0..3).run(async |broker| bills_once(&broker, true).await).await;
}

#[tokio::test(start_paused = true)]
async fn injected_faults_are_retried_without_backoff() {
    // With tokio's clock paused, only sleeps take time. The shortest backoff is 500 ms.
    let run = Faults::none().lost_confirms(1.0).seeds(0..1).run(async |broker| {
        let (mq, outbox) = (acemq::connect(broker.url()).await?, MemoryOutboxStore::new());
        broker.watch_outbox(outbox.clone());
        let refuse = async |_: Message<u32>| Err::<(), _>(acemq::fatal("no such card"));
        let _orders = mq.subscribe("orders", Router::new().on("orders", refuse)).await?;
        outbox.add(&mq.publisher("", "orders").record(&7_u32).await?);
        let started = Instant::now();
        let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();
        broker.wait_until_idle(HOUR).await?;
        assert!(started.elapsed() < Duration::from_millis(50), "{:?}", started.elapsed());
        // The relay and the consumer have each published again.
        let dead_letters = broker.queue("orders.dlq").unwrap();
        assert!(dead_letters.len() > 2, "{dead_letters:?}");
        Ok(mq.close().await?)
    });
    run.await;
}

#[tokio::test(start_paused = true)]
async fn injected_crash_redelivers_without_delay() {
    let run = Faults::none().crashes(1.0).seeds(0..1).run(async |broker| {
        let mq = acemq::connect(broker.url()).await?;
        let accept = async |_: Message<u32>| anyhow::Ok(());
        let orders = mq.subscribe("orders", Router::new().on("orders", accept)).await?;
        let started = Instant::now();
        mq.send_to_queue("orders", &7).await?;
        broker.wait_until_idle(HOUR).await?;
        assert!(started.elapsed() < Duration::from_millis(50), "{:?}", started.elapsed());
        assert_eq!(orders.counters().losses, 1);
        Ok(mq.close().await?)
    });
    run.await;
}

#[tokio::test(start_paused = true)]
async fn each_duplicating_fault_catches_handler_that_is_not_idempotent() {
    let cases = [
        (Faults::none().duplicates(0.1), "duplicated message"),
        (Faults::none().lost_confirms(0.1), "lost the confirm of message"),
        (Faults::none().crashes(0.1), "crashed before the ack of message"),
    ];
    for (faults, report) in cases {
        let failure = failure_of(faults.run(async |broker| bills_once(&broker, false).await)).await;
        assert!(failure.contains("billed [") && failure.contains(report), "{failure}");
    }
}

#[tokio::test(start_paused = true)]
async fn reordering_changes_order_and_loses_nothing() {
    let run = Faults::none().reordering(0.5).run(async |broker| {
        let mq = acemq::connect(broker.url()).await?;
        mq.declare_queue(&Queue::new("orders")).await?;
        let sent = Vec::from_iter(0..30_u32);
        mq.publisher::<u32>("", "orders").send_all(&sent).await?;
        broker.wait_until_idle(HOUR).await?;
        let messages = broker.messages::<u32>("orders").await?;
        let mut arrived: Vec<_> = messages.iter().map(|message| *message.payload()).collect();
        assert_ne!(arrived, sent);
        arrived.sort_unstable();
        assert_eq!(arrived, sent);
        Ok(mq.close().await?)
    });
    run.await;
}

#[tokio::test(start_paused = true)]
async fn lost_confirm_fails_send_of_routed_message() {
    let run = Faults::none().lost_confirms(1.0).seeds(0..1).run(async |broker| {
        let mq = acemq::connect(broker.url()).await?;
        mq.declare_queue(&Queue::new("orders")).await?;
        let error = mq.send_to_queue("orders", "o-1").await.unwrap_err();
        assert_eq!((error.kind(), error.may_have_been_published()), (ErrorKind::Lost, true));
        assert_eq!(broker.queue("orders").unwrap().len(), 1);
        Ok(mq.close().await?)
    });
    run.await;
}

#[tokio::test(start_paused = true)]
async fn same_seed_gives_same_run() {
    let runs_of = async |seeds| {
        let mut runs = Vec::new();
        let record = async |broker| flow(&broker, false).await.map(|calls| runs.push(calls));
        Faults::all().seeds(seeds).run(record).await;
        runs
    };
    let runs = runs_of(0..20).await;
    for (seed, run) in (0..).zip(&runs) {
        assert_eq!(runs_of(seed..seed + 1).await[0], *run, "seed {seed}");
    }
    assert!(runs.windows(2).all(|pair| pair[0] != pair[1]));
}

#[tokio::test(start_paused = true)]
async fn failure_names_seed_and_cause() {
    let mut calls = 0;
    let failure = failure_of(Faults::all().seeds(5..9).run(async |_| {
        calls += 1;
        assert!(calls < 3, "the third run fails");
        Ok(())
    }));
    assert_eq!(
        failure.await,
        "the test failed with seed 7; replay it with ACEMQ_SEED=7\nthe third run fails\n\
         injected faults:\n  none"
    );
}

#[tokio::test]
async fn panic_before_first_await_is_reported() {
    let failure = failure_of(Faults::all().run(async |_| panic!("at once"))).await;
    assert!(failure.contains("at once"), "{failure}");
}

#[test]
fn seed_variable_selects_seed() {
    let output_with = |seed| {
        let mut test = std::process::Command::new(std::env::current_exe().unwrap());
        test.args(["--exact", "testing::panic_before_first_await_is_reported"]);
        let output = test.arg("--nocapture").env("ACEMQ_SEED", seed).output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    };
    let output = output_with("1000");
    assert!(output.contains("the test failed with seed 1000;"), "{output}");
    let output = output_with("seven");
    assert!(output.contains("ACEMQ_SEED is \"seven\"; set it to a seed"), "{output}");
}

#[tokio::test]
async fn invalid_settings_fail_the_test() {
    let cases = [
        (Faults::all().crashes(1.5), "from 0 to 1"),
        (Faults::all().duplicates(f64::NAN), "from 0 to 1"),
        (Faults::all().seeds(3..3), "at least one"),
    ];
    for (faults, fix) in cases {
        let failure = failure_of(faults.run(async |_| Ok(()))).await;
        assert!(failure.contains(fix), "{failure}");
    }
}

/// Delays the last report of a settlement, as a preempted thread would.
#[derive(Clone, Default)]
struct SlowAudit(Arc<Mutex<Vec<Settlement>>>);

impl ConsumeInterceptor for SlowAudit {
    fn after_handle(&self, _: &ConsumeContext, settlement: Settlement) {
        tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(100)));
        self.0.lock().unwrap().push(settlement);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_until_idle_returns_after_settlement_is_reported() {
    let (broker, audit) = (MemoryBroker::new(), SlowAudit::default());
    let mq = acemq::connect(broker.url()).intercept_consume(audit.clone()).await.unwrap();
    mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
    let park = async |_: Message<u32>| Ok(acemq::Ack::park("unknown currency"));
    let consumer = mq.consumer("orders").start(park).await.unwrap();
    mq.send_to_queue("orders", &1).await.unwrap();
    broker.wait_until_idle(HOUR / 60).await.unwrap();
    assert_eq!(consumer.counters().parked, 1);
    assert_eq!(*audit.0.lock().unwrap(), [Settlement::Parked]);
}

#[tokio::test(start_paused = true)]
async fn priorities_reach_a_default_subscription_in_publish_order() {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let note = async |seen: Arc<Mutex<Vec<_>>>, order: Message<u32>| {
        seen.lock().unwrap().push(order.properties().priority());
        anyhow::Ok(())
    };
    let router = Router::with_state(Arc::clone(&seen)).on("orders", note);
    let orders = mq.subscribe("orders", router).await.unwrap();
    orders.pause().await.unwrap();
    for priority in [1, 9, 5] {
        mq.send_to_queue("orders", &1).priority(priority).await.unwrap();
    }
    orders.resume().await.unwrap();
    broker.wait_until_idle(HOUR).await.unwrap();
    assert_eq!(*seen.lock().unwrap(), [Some(1), Some(9), Some(5)]);
}
