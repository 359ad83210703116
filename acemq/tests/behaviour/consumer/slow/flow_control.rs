//! Failing messages, outages and limits do not hurt healthy messages.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Client, ConsumerBuilder, ErrorKind, HandlerError, Message, Queue, RetryPolicy,
    consume::{ConsumerState, OnFailure, RateLimit},
    health::HealthStatus,
    testing::MemoryBroker,
};
use testkit::eventually;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use super::fixture::{Fixture, SOON, next, recorder, settled};
use crate::{on_every_broker, support::metrics::Metrics};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);

/// The in-memory broker with the queue `orders`.
async fn orders(queue: Queue, payloads: impl IntoIterator<Item = i32>) -> (MemoryBroker, Client) {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&queue.dead_letters()).await.unwrap();
    let payloads: Vec<_> = payloads.into_iter().collect();
    mq.publisher("", "orders").send_all(&payloads).await.unwrap();
    (broker, mq)
}

/// The start times of all handler calls.
type Calls = Arc<Mutex<Vec<Instant>>>;

/// Fails for negative payloads, and for all before `until`.
async fn call((calls, until): (Calls, Instant), message: Message<i32>) -> Result<(), HandlerError> {
    calls.lock().unwrap().push(Instant::now());
    match *message.payload() < 0 || Instant::now() < until {
        true => Err(HandlerError::from("the bank is unavailable")),
        false => Ok(()),
    }
}

async fn health(mq: &Client) -> (HealthStatus, String) {
    let health = mq.health().await;
    (health.status, health.to_string())
}

on_every_broker! {
    async fn healthy_message_overtakes_waiting_retries(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        broker.leaves(format!("{}.retry.quorum.29s", fixture.queue));
        let (payloads, calls) = (Vec::from_iter(-100..=0), Calls::default());
        fixture.mq.publisher("", &*fixture.queue).send_all(&payloads).await.unwrap();
        let consumer = fixture.mq.consumer(&*fixture.queue).retry(RetryPolicy::fixed(2, 29 * SECOND));
        let consumer = consumer.with_state((Arc::clone(&calls), Instant::now())).start(call).await.unwrap();
        eventually("the healthy one is handled", SOON, async || consumer.counters().acknowledged == 1).await;
        assert_eq!(calls.lock().unwrap().len(), 101, "it waited for a retry");

        fixture.mq.close().await.unwrap();
        assert_eq!(consumer.counters().retried, 100);
    }

    async fn breaker_probes_use_no_attempts_or_deliveries(broker: Broker) {
        let (mq, queue) = (broker.client().await, broker.name("orders"));
        // RabbitMQ itself requeues a delivery that is in transit when a subscription is cancelled.
        let strict = Queue::new(&*queue).dead_letters().argument("x-delivery-limit", 1);
        mq.declare_queue(&strict).await.unwrap();
        let payloads: Vec<i32> = (0..100).collect();
        mq.publisher("", &*queue).send_all(&payloads).await.unwrap();
        let calls = Calls::default();
        let first_20_fail = async |calls: Calls, message: Message<i32>| {
            let is_down = calls.lock().unwrap().len() < 20;
            call((calls, Instant::now() + DAY * u32::from(is_down)), message).await
        };
        let consumer = mq.consumer(&*queue).circuit_breaker(1, Duration::from_millis(20));
        let consumer = consumer.with_state(Arc::clone(&calls)).start(first_20_fail).await.unwrap();
        eventually("all are handled", SOON, async || consumer.counters().acknowledged == 100).await;
        assert_eq!(calls.lock().unwrap().len(), 120);
        assert_eq!(mq.inspect_queue(&format!("{queue}.dlq")).await.unwrap().unwrap().messages, 0);
        mq.close().await.unwrap();
    }

    async fn client_pauses_drains_and_resumes(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (mq, gate) = (&fixture.mq, Arc::new(Semaphore::new(0)));
        let (record, mut seen) = recorder::<String>();
        let handle = move |gate: Arc<Semaphore>, message| {
            let recorded = record(message);
            async move {
                gate.acquire().await?.forget();
                recorded.await
            }
        };
        let start = || mq.consumer(&*fixture.queue).with_state(Arc::clone(&gate)).start(handle.clone());
        let first = start().await.unwrap();
        for order in ["o-1", "o-2", "o-3"] {
            fixture.send(order).await;
        }
        next(&mut seen).await;

        mq.pause().await.unwrap();
        let second = start().await.unwrap();
        assert!(mq.is_paused());
        assert_eq!([first.state(), second.state()], [ConsumerState::Paused, ConsumerState::Paused]);
        fixture.eventually_ready(&fixture.queue, 2).await;
        let (drained, ()) = tokio::join!(mq.drain(), async { gate.add_permits(3) });
        drained.unwrap();
        assert_eq!((first.counters().acknowledged, first.counters().in_flight), (1, 0));
        assert!(seen.is_empty());

        first.pause().await.unwrap();
        mq.resume().await.unwrap();
        assert_eq!([first.state(), second.state()], [ConsumerState::Paused, ConsumerState::Receiving]);
        settled(&second, 2).await;
        mq.close().await.unwrap();
        assert_eq!(mq.pause().await.unwrap_err().kind(), ErrorKind::Closed);
    }
}

#[tokio::test(start_paused = true)]
async fn drain_timeout_names_handler_and_flushes_retries() {
    let (broker, mq) = orders(Queue::new("orders"), [-1, 1]).await;
    let handle = async |message: Message<i32>| match message.payload() {
        -1 => Err(HandlerError::from("no")),
        _ => std::future::pending::<Result<(), _>>().await,
    };
    let builder = mq.consumer("orders").retry(RetryPolicy::fixed(2, 29 * SECOND));
    let _consumer = builder.start(handle).await.unwrap();
    sleep(SECOND).await;
    let error = mq.drain().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(error.to_string().contains("1 handler of the consumer of \"orders\""), "{error}");
    assert_eq!(broker.messages::<i32>("orders").await.unwrap()[0].attempt(), 2);
}

// promise: RT-7
#[tokio::test(start_paused = true)]
async fn healthy_message_waits_under_10s_among_failures() {
    for policy in
        [RetryPolicy::exponential(8, SECOND, 300 * SECOND), RetryPolicy::fixed(99, 9 * SECOND)]
    {
        let (_broker, mq) = orders(Queue::new("orders").delivery_limit(0), -100..0).await;
        let builder = mq.consumer("orders").retry(policy);
        let consumer =
            builder.with_state((Calls::default(), Instant::now())).start(call).await.unwrap();
        for healthy in 1..=12 {
            mq.send_to_queue("orders", &1).await.unwrap();
            sleep(9 * SECOND).await;
            assert_eq!(consumer.counters().acknowledged, healthy);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn long_outage_does_not_dead_letter_backlog() {
    for attempts in [5, 8] {
        let (broker, mq) = orders(Queue::new("orders"), 0..500).await;
        let builder =
            mq.consumer("orders").retry(RetryPolicy::exponential(attempts, SECOND, 300 * SECOND));
        let outage = (Calls::default(), Instant::now() + 45 * SECOND);
        let consumer = builder.with_state(outage).start(call).await.unwrap();
        broker.wait_until_idle(DAY).await.unwrap();
        assert_eq!(consumer.counters().acknowledged, 500, "{attempts} attempts");
    }
}

#[tokio::test(start_paused = true)]
async fn retries_over_quarter_prefetch_overflow_to_broker() {
    let policy = || RetryPolicy::fixed(2, 10 * SECOND);
    let in_consumer = policy().wait_in_broker_from(Duration::ZERO);
    for (policy, declares, overflowed) in
        [(policy(), true, Some(7)), (policy(), false, None), (in_consumer, true, None)]
    {
        let (broker, mq) = orders(Queue::new("orders"), -12..0).await;
        let calls = Calls::default();
        let builder = mq.consumer("orders").retry(policy).declare(declares);
        let consumer =
            builder.with_state((Arc::clone(&calls), Instant::now())).start(call).await.unwrap();
        sleep(9 * SECOND).await;
        assert_eq!(broker.queue("orders.retry.quorum.10s").map(|it| it.len()), overflowed);
        assert_eq!(calls.lock().unwrap().len(), 12, "a retry came early");
        broker.wait_until_idle(DAY).await.unwrap();
        assert_eq!(consumer.counters().dead_lettered, 12);
    }
}

#[tokio::test(start_paused = true)]
async fn overflowing_retries_survive_deleted_queues() {
    let (broker, mq) = orders(Queue::new("orders"), []).await;
    let builder = mq.consumer("orders").prefetch(1).retry(RetryPolicy::fixed(2, SECOND));
    let consumer =
        builder.with_state((Calls::default(), Instant::now())).start(call).await.unwrap();
    for (deleted, sent) in ["none", "orders.retry.quorum.1s", "orders"].into_iter().zip(1..) {
        mq.delete_queue(deleted).await.unwrap();
        mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
        mq.send_to_queue("orders", &-1).await.unwrap();
        sleep(60 * SECOND).await;
        let counters = consumer.counters();
        assert_eq!((counters.dead_lettered, counters.returned), (sent, 0), "{deleted}");
    }
    assert_eq!(broker.queue("orders.dlq").unwrap().len(), 3);
}

// promise: RT-3
#[tokio::test(start_paused = true)]
async fn missing_dlq_spends_no_delivery_and_blocks_nothing() {
    let (broker, mq) = orders(Queue::new("orders").delivery_limit(0), -70..0).await;
    mq.delete_queue("orders.dlq").await.unwrap();
    let builder = mq.consumer("orders").declare(false);
    let consumer =
        builder.with_state((Calls::default(), Instant::now())).start(call).await.unwrap();
    for healthy in 1..=60 {
        mq.send_to_queue("orders", &1).await.unwrap();
        sleep(5 * SECOND).await;
        assert_eq!(consumer.counters().acknowledged, healthy);
    }
    mq.declare_queue(&Queue::new("orders.dlq").classic()).await.unwrap();
    broker.wait_until_idle(DAY).await.unwrap();
    assert_eq!(broker.queue("orders.dlq").unwrap().len(), 70);
}

// promise: RT-3
#[tokio::test(start_paused = true)]
async fn uncopyable_message_stays_in_consumer() {
    let full = Queue::new("orders").delivery_limit(0).argument("x-max-length", 0);
    let (broker, mq) = orders(full.argument("x-overflow", "reject-publish"), [-1]).await;
    mq.delete_queue("orders.dlq").await.unwrap();
    let slow = async |_: Message<i32>| {
        sleep(SECOND).await;
        Err::<(), _>(HandlerError::from(acemq::fatal("invalid")))
    };
    let consumer = mq.consumer("orders").prefetch(1).declare(false).start(slow).await.unwrap();
    mq.send_to_queue("orders", &-2).await.unwrap();
    sleep(600 * SECOND).await;
    assert_eq!(consumer.counters().returned, 0);
    mq.declare_queue(&Queue::new("orders.dlq").classic()).await.unwrap();
    broker.wait_until_idle(DAY).await.unwrap();
    assert_eq!(broker.queue("orders.dlq").unwrap().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn high_dead_letter_rate_degrades_health() {
    let (broker, mq) = orders(Queue::new("orders"), -30..0).await;
    let state = (Calls::default(), Instant::now());
    let _consumer = mq.consumer("orders").with_state(state).start(call).await.unwrap();
    broker.wait_until_idle(SOON).await.unwrap();
    let (status, text) = health(&mq).await;
    assert_eq!(status, HealthStatus::Degraded);
    assert!(text.contains("20 of the last 20 messages were dead-lettered"), "{text}");
    assert!(mq.is_ready());

    mq.publisher("", "orders").send_all(&[1, 2, 3]).await.unwrap();
    broker.wait_until_idle(SOON).await.unwrap();
    assert_eq!(health(&mq).await.0, HealthStatus::Up);
}

#[tokio::test(start_paused = true)]
async fn stalled_handler_shows_in_health_and_gauge() {
    let metrics = Metrics::of_this_thread();
    let (broker, mq) = orders(Queue::new("orders"), [1]).await;
    let slow = async |_: Message<i32>| {
        sleep(100 * SECOND).await;
        Ok(())
    };
    let _consumer = mq.consumer("orders").start(slow).await.unwrap();
    sleep(59 * SECOND).await;
    assert_eq!(health(&mq).await.0, HealthStatus::Up);
    sleep(2 * SECOND).await;
    let (status, text) = health(&mq).await;
    assert_eq!((status, metrics.value("acemq.consume.stalled")), (HealthStatus::Degraded, 1.0));
    assert!(text.contains("stalled: 1 handler running for over 60s"), "{text}");

    broker.wait_until_idle(DAY).await.unwrap();
    assert_eq!(
        (health(&mq).await.0, metrics.value("acemq.consume.stalled")),
        (HealthStatus::Up, 0.0)
    );
}

// promise: RT-8
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn circuit_breaker_rides_out_ten_minute_outage() {
    let strict = Queue::new("orders").argument("x-delivery-limit", 0);
    let (broker, mq) = orders(strict, 0..10_000).await;
    let calls = Calls::default();
    let outage = (Arc::clone(&calls), Instant::now() + 600 * SECOND);
    let builder = mq.consumer("orders").concurrency(4).circuit_breaker(5, 10 * SECOND);
    let group = builder.with_state(outage).start(call).group(2).await.unwrap();

    sleep(595 * SECOND).await;
    let open = ConsumerState::CircuitOpen { reason: "the bank is unavailable".to_owned() };
    assert_eq!(group.member_states(), [open.clone(), open]);
    assert_eq!(health(&mq).await.0, HealthStatus::Degraded);
    let probes = calls.lock().unwrap().len() - 5;
    assert!((59..=2 * 59).contains(&probes), "{probes} probes");

    sleep(10 * SECOND).await;
    broker.wait_until_idle(DAY).await.unwrap();
    assert_eq!(group.counters().acknowledged, 10_000);
    assert_eq!(broker.queue("orders.dlq").unwrap().len(), 0);
    assert_eq!(health(&mq).await.0, HealthStatus::Up);
}

#[tokio::test(start_paused = true)]
async fn circuit_breaker_dead_letters_isolated_failures() {
    let (broker, mq) = orders(Queue::new("orders"), [-1, 1, -2, -3, 2, -4]).await;
    let builder = mq.consumer("orders").circuit_breaker(3, 10 * SECOND);
    let consumer =
        builder.with_state((Calls::default(), Instant::now())).start(call).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(consumer.counters().dead_lettered, 3, "a success has cleared these");
    broker.wait_until_idle(SOON).await.unwrap();
    assert_eq!(
        (consumer.counters().dead_lettered, consumer.state()),
        (4, ConsumerState::Receiving)
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn consumers_share_a_rate_limit() {
    for per_second in [10, 5_000] {
        let (broker, mq) = orders(Queue::new("orders"), 0..2 * per_second).await;
        let (calls, limit) = (Calls::default(), RateLimit::per_second(per_second.cast_unsigned()));
        let start = || {
            let builder = mq.consumer("orders").concurrency(2).rate_limit(limit.clone());
            builder.with_state((Arc::clone(&calls), Instant::now())).start(call)
        };
        let _consumers = (start().await.unwrap(), start().await.unwrap());
        broker.wait_until_idle(SOON).await.unwrap();
        let calls = calls.lock().unwrap();
        let took = (calls[calls.len() - 1] - calls[0]).as_secs_f64();
        assert!((1.9..=2.3).contains(&took), "{took} s at {per_second} a second");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_rate_limit_lowers_prefetch() {
    let (broker, mq) = orders(Queue::new("orders"), 0..10).await;
    let builder = mq.consumer("orders").rate_limit(RateLimit::new(1, 600 * SECOND));
    let _consumer =
        builder.with_state((Calls::default(), Instant::now())).start(call).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(broker.queue("orders").unwrap().len(), 8, "one is handled and one waits");
    mq.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn retry_after_replaces_the_delay() {
    type Configure = fn(ConsumerBuilder<i32>) -> ConsumerBuilder<i32>;
    let retry: Configure = |builder| builder.retry(RetryPolicy::fixed(2, SECOND));
    let undeclared: Configure =
        |builder| builder.retry(RetryPolicy::fixed(2, SECOND)).declare(false);
    let in_place: Configure =
        |builder| builder.ordered_by_key().on_failure(OnFailure::retry_in_place(2, SECOND));
    for (configure, asked, waited) in
        [(retry, 7, 7), (retry, 90, 90), (undeclared, 90, 90), (in_place, 90, 90)]
    {
        let (broker, mq) = orders(Queue::new("orders").single_active_consumer(), [asked]).await;
        let handle = async |calls: Calls, message: Message<i32>| {
            calls.lock().unwrap().push(Instant::now());
            let delay = SECOND * message.payload().cast_unsigned();
            match message.attempt() {
                1 => Err(HandlerError::from(acemq::retry_after(delay, "429"))),
                _ => Ok(()),
            }
        };
        let calls = Calls::default();
        let builder = configure(mq.consumer("orders")).with_state(Arc::clone(&calls));
        let _consumer = builder.start(handle).await.unwrap();
        broker.wait_until_idle(DAY).await.unwrap();
        let calls = calls.lock().unwrap();
        assert_eq!((calls[1] - calls[0]).as_secs(), waited, "asked for {asked} s");
    }
}

#[tokio::test]
async fn invalid_settings_fail_at_start_and_name_the_option() {
    let (_broker, mq) = orders(Queue::new("orders"), []).await;
    let builder = || mq.consumer::<i32>("orders");
    for (builder, option) in [
        (builder().circuit_breaker(0, SECOND), "`circuit_breaker`"),
        (builder().circuit_breaker(5, Duration::ZERO), "`circuit_breaker`"),
        (builder().circuit_breaker(21, SECOND), "`prefetch`"),
        (builder().circuit_breaker(5, SECOND).ordered_by_key(), "`retry_in_place`"),
        (builder().rate_limit(RateLimit::per_second(0)), "`rate_limit`"),
        (builder().rate_limit(RateLimit::new(1, Duration::ZERO)), "`rate_limit`"),
        (
            builder()
                .rate_limit(RateLimit::new(30, 60 * SECOND))
                .rate_limit(RateLimit::per_second(10)),
            "`acquire_within`",
        ),
        (builder().crash_limit(2), "`crash_limit`"),
        (builder().crash_limit(5).ordered_by_key(), "`crash_limit`"),
    ] {
        let error = builder.start(async |_| Ok(())).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(error.to_string().contains(option), "{error}");
    }
}
