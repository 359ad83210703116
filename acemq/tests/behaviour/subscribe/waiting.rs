//! Messages that wait for as long as their handler or a table of delays says.

use acemq::{Consumer, retry_after, snooze};
use anyhow::{Context as _, bail};

use super::*;
use crate::support::metrics::Metrics;

const SECOND: Duration = Duration::from_secs(1);
const WEEK: Duration = Duration::from_hours(7 * 24);

/// The attempt and time of each call.
type Calls = Log<(u32, Instant)>;

/// A subscription whose handler returns `error` at its first call.
fn waits_once(
    mq: &Client,
    queue: &str,
    calls: &Calls,
    error: impl Fn() -> acemq::MarkedError + Send + Sync + 'static,
) -> Subscribe {
    let calls = Arc::clone(calls);
    let handle = move |message: Message<Changed>| {
        let mut calls = calls.lock().unwrap();
        calls.push((message.attempt(), Instant::now()));
        std::future::ready(if calls.len() == 1 { Err(error()) } else { Ok(()) })
    };
    mq.subscribe(queue, Router::new().on(Changed::TYPE, handle))
}

/// Asserts that the second call was not early, and at most a second or 2 % late.
#[track_caller]
fn assert_waited(calls: &Calls, delay: Duration, attempt: u32) {
    let [(1, first), (second_attempt, second)] = calls.lock().unwrap()[..] else {
        panic!("{delay:?}: {calls:?}");
    };
    let waited = second - first;
    assert!((delay..=delay + SECOND.max(delay / 50)).contains(&waited), "{delay:?}: {waited:?}");
    assert_eq!(second_attempt, attempt);
}

// promise: RT-12
#[tokio::test(start_paused = true)]
async fn requested_delays_are_kept_in_a_bounded_number_of_queues() {
    let (broker, mq) = client().await;
    let mut random = fastrand::Rng::with_seed(1);
    let millis = [0, 300, 3_000, 31_000, 31 * 60_000, 5 * 3_600_000, 50 * 3_600_000];
    for millis in millis.into_iter().chain((0..30).map(|_| random.u64(1..10_000_000))) {
        let delay = Duration::from_millis(millis);
        for attempt in [1, 2] {
            let calls = Calls::default();
            let error =
                move || if attempt == 1 { snooze(delay) } else { retry_after(delay, "429") };
            let consumer = waits_once(&mq, "billing", &calls, error).await.unwrap();
            send_to(&mq, "billing", Changed('a', 1)).await;
            sleep(delay + HOUR).await;
            assert_waited(&calls, delay, attempt);
            let counters = consumer.counters();
            assert_eq!(
                (counters.snoozed, counters.retried),
                if attempt == 1 { (1, 0) } else { (0, 1) }
            );
            consumer.close().await.unwrap();
        }
    }
    assert!(broker.queues().iter().filter(|queue| queue.name.contains(".retry.")).count() <= 18);
}

// promise: RT-12
#[tokio::test(start_paused = true)]
async fn restarts_do_not_shorten_a_requested_delay() {
    let short = Duration::from_millis(900);
    for (delay, declares) in [(short, true), (13 * SECOND, true), (HOUR / 3, true), (HOUR, false)] {
        let (_broker, mq) = client().await;
        let calls = Calls::default();
        direct(&mq, "billing").retry(RetryPolicy::none()).await.unwrap().close().await.unwrap();
        send_to(&mq, "billing", Changed('a', 1)).await;
        for _ in 0..9 {
            let subscribe = waits_once(&mq, "billing", &calls, move || snooze(delay));
            let subscribe = subscribe.retry(RetryPolicy::none());
            let consumer = subscribe.consumer(move |it| it.declare(declares)).await.unwrap();
            sleep(delay / 7).await;
            consumer.close().await.unwrap();
        }
        assert_waited(&calls, delay, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn burst_of_short_requested_delays_does_not_wait_in_the_policys_delay_queue() {
    const BURST: u32 = 20;
    let (_broker, mq) = client().await;
    let handle = async |message: Message<Changed>| match message.attempt() {
        1 => Err(retry_after(SECOND, "429")),
        _ => Ok(()),
    };
    let subscribe = || mq.subscribe("billing", Router::new().on_event(handle));
    subscribe().await.unwrap().close().await.unwrap();
    for number in 0..BURST {
        mq.send(&Changed('a', number)).await.unwrap();
    }
    let consumer = subscribe().consumer(|it| it.declare(false)).await.unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(consumer.counters().acknowledged, u64::from(BURST));
}

on_every_broker! {
    async fn snoozed_message_passes_through_two_delay_queues(broker: Broker) {
        let (mq, queue, calls) = (broker.client().await, queue_on(&broker), Calls::default());
        let delay = 3 * SECOND;
        for step in ["1s", "2s"] {
            broker.leaves(format!("{queue}.retry.quorum.{step}"));
        }
        let consumer = waits_once(&mq, &queue, &calls, move || snooze(delay)).await.unwrap();
        send_to(&mq, &queue, Changed('a', 1)).await;
        eventually("it is handled", SOON, async || consumer.counters().acknowledged == 1).await;
        let [(1, first), (1, second)] = calls.lock().unwrap()[..] else { panic!("{calls:?}") };
        assert!(second - first >= delay, "{:?}", second - first);
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_copy_has_its_error_and_due_time_but_a_dead_letter_has_not() {
    let (broker, mq) = client().await;
    let handle = async |message: Message<Changed>| -> anyhow::Result<()> {
        match (message.attempt(), message.envelope().error()) {
            (1, _) | (_, Some(_)) => bail!("the bank is down"),
            _ => bail!(acemq::fatal("the card is blocked")),
        }
    };
    let router = Router::new().on_event(handle);
    let _consumer =
        mq.subscribe("billing", router).retry(RetryPolicy::delays([HOUR])).await.unwrap();
    mq.send(&Changed('a', 1)).await.unwrap();
    sleep(SOON).await;
    let waiting = broker.queue("billing.retry.quorum.1h").unwrap();
    let headers = waiting[0].headers();
    assert_eq!(headers["x-acemq-retry-reason"].as_str(), Some("the bank is down"));
    let time = |name: &str| headers[name].as_i64().unwrap();
    assert!(
        (3_600_000..=3_600_001).contains(&(time("x-acemq-retry-at") - time("x-acemq-failed-at")))
    );

    sleep(HOUR).await;
    let dead = broker.queue("billing.dlq").unwrap();
    assert!(dead[0].headers()["x-acemq-error"].as_str().unwrap().ends_with("the card is blocked"));
    assert!(dead[0].headers().keys().all(|name| !name.starts_with("x-acemq-retry")), "{dead:?}");
}

#[tokio::test(start_paused = true)]
async fn table_of_delays_is_followed_and_then_dead_letters() {
    let (broker, mq) = client().await;
    let calls = Calls::default();
    let fail = async |calls: Calls, message: Message<Changed>| -> Handled {
        calls.lock().unwrap().push((message.attempt(), Instant::now()));
        Err("the endpoint is down".into())
    };
    let delays = [5, 300, 1_800, 7_200, 36_000, 60].map(Duration::from_secs);
    let router = Router::with_state(Arc::clone(&calls)).on_event(fail);
    let _consumer =
        mq.subscribe("billing", router).retry(RetryPolicy::delays(delays)).await.unwrap();
    mq.send(&Changed('a', 1)).await.unwrap();
    broker.wait_until_idle(WEEK).await.unwrap();
    let waits: Vec<_> =
        calls.lock().unwrap().windows(2).map(|pair| (pair[1].1 - pair[0].1).as_secs()).collect();
    assert_eq!(waits, delays.map(|delay| delay.as_secs()));
    assert_eq!(broker.queue("billing.dlq").unwrap().len(), 1);
}

#[tokio::test]
async fn invalid_table_of_delays_is_refused() {
    let (_broker, mq) = client().await;
    let too_long = RetryPolicy::delays([10 * WEEK, SECOND]);
    for (policy, cause) in
        [(too_long, "maximum"), (RetryPolicy::delays([SECOND]).multiplier(2.0), "multiplier")]
    {
        let error = direct(&mq, "billing").retry(policy).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Config && error.to_string().contains(cause), "{error}");
    }
    assert_eq!(RetryPolicy::delays([]).max_attempts(), 1);
}

/// Takes five calls a second, and asks the others to come back.
async fn throttle(accepted: Log<Instant>, _: Message<Changed>) -> anyhow::Result<()> {
    let mut accepted = accepted.lock().unwrap();
    if accepted.iter().filter(|at| at.elapsed() < SECOND).count() == 5 {
        return Err(snooze(SECOND)).context("429");
    }
    accepted.push(Instant::now());
    Ok(())
}

// promise: RT-13
#[tokio::test(start_paused = true)]
async fn throttled_endpoint_gets_every_event_and_nothing_counts_as_failed() {
    let metrics = Metrics::of_this_thread();
    let (broker, mq) = client().await;
    let accepted = Log::default();
    let router = Router::with_state(Arc::clone(&accepted)).on_event(throttle);
    let subscribe = mq.subscribe("billing", router).retry(RetryPolicy::none());
    let consumer = subscribe.consumer(|it| it.circuit_breaker(3, HOUR)).await.unwrap();
    for number in 0..200 {
        mq.send(&Changed('a', number)).await.unwrap();
    }
    for _ in 0..50 {
        sleep(SECOND).await;
        assert_eq!(degradation(&mq).await, None);
    }
    assert_eq!(accepted.lock().unwrap().len(), 200);
    assert!(broker.queue("billing.dlq").unwrap().is_empty());
    assert!(consumer.counters().snoozed >= 195 && consumer.counters().retried == 0);
    assert_eq!(metrics.value("acemq.messages.retried.total"), 0.0);
}

async fn snooze_key_a(handled: Log<Changed>, event: Message<Changed>) -> Handled {
    if event.payload().0 == 'a' {
        return Err(snooze(10 * SOON).into());
    }
    record(handled, event).await
}

async fn start_snoozing(mq: &Client, handled: &Log<Changed>, policy: RetryPolicy) -> Consumer {
    let router = Router::with_state(Arc::clone(handled)).on_event(snooze_key_a);
    mq.subscribe("billing", router).retry(policy).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn snoozed_backlog_does_not_delay_a_healthy_message() {
    let (_broker, mq) = client().await;
    let handled = Log::default();
    let _consumer = start_snoozing(&mq, &handled, RetryPolicy::fixed(3, SECOND)).await;
    for number in 0..2_000 {
        mq.send(&Changed('a', number)).await.unwrap();
    }
    mq.send(&Changed('b', 1)).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(*handled.lock().unwrap(), [Changed('b', 1)]);
}

// promise: RT-13
#[tokio::test(start_paused = true)]
async fn age_limit_ends_snoozing() {
    let (broker, mq) = client().await;
    let policy = RetryPolicy::none().give_up_after(HOUR);
    let consumer = start_snoozing(&mq, &Log::default(), policy).await;
    mq.send(&Changed('a', 1)).await.unwrap();
    broker.wait_until_idle(WEEK).await.unwrap();
    assert_eq!(consumer.counters().snoozed, 6);
    let dead = broker.messages::<Changed>("billing.dlq").await.unwrap();
    let reason = "exceeded the maximum message age of 3600s: snoozed for 600s";
    assert_eq!((dead[0].envelope().error(), dead[0].attempt()), (Some(reason), 1));
}

#[tokio::test(start_paused = true)]
async fn reader_can_snooze_a_message() {
    use futures_util::StreamExt as _;

    let (_broker, mq) = client().await;
    mq.declare_queue(&Queue::new("jobs").dead_letters()).await.unwrap();
    let mut jobs = mq.consumer::<Changed>("jobs").deliveries().await.unwrap();
    send_to(&mq, "jobs", Changed('a', 1)).await;
    let calls = Calls::default();
    let delay = 31 * SOON;
    for is_first in [true, false] {
        let (job, acker) = jobs.next().await.unwrap();
        calls.lock().unwrap().push((job.attempt(), Instant::now()));
        if is_first { acker.fail(snooze(delay)) } else { acker.ack() }
    }
    assert_waited(&calls, delay, 1);
}
