//! `Client::subscribe`. Tests with events have a broker of their own, because the names are constants.

mod bad_deploy;
mod batches;
mod blocking;
mod bulk;
mod changes;
mod failing_key;
mod marked_errors;
mod on_dead_letter;
mod outages;
mod partitions;
mod rivals;
mod scaling;
mod sharing;
#[cfg(feature = "_all-tests")]
mod slow;
mod temporary;
mod waiting;
mod waiting_keys;
mod wrapped_store;

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Client, ErrorKind, Event, Exchange, HandlerError, Message, Queue, RetryPolicy, Subscribe,
    Topology,
    consume::{OnFailure, Router},
    health::HealthStatus,
    testing::MemoryBroker,
};
use serde::{Deserialize, Serialize};
use testkit::eventually;
use tokio::time::{Instant, sleep};

use crate::{on_every_broker, support::Broker};

const SOON: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Changed(char, u32);

impl Event for Changed {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.changed";

    fn ordering_key(&self) -> Option<String> {
        Some(self.0.to_string())
    }
}

type Log<T> = Arc<Mutex<Vec<T>>>;
type Handled = Result<(), HandlerError>;

async fn accept(_: Message<Changed>) -> Handled {
    Ok(())
}

async fn hang(_: Message<Changed>) -> Handled {
    pending().await
}

async fn client() -> (MemoryBroker, Client) {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    (broker, mq)
}

/// What health says about the client's consumer, unless it is up.
async fn degradation(mq: &Client) -> Option<String> {
    let health = mq.health().await;
    let degraded = health.components.into_iter().find(|it| it.status != HealthStatus::Up)?;
    assert_eq!(degraded.status, HealthStatus::Degraded, "{degraded:?}");
    degraded.detail
}

async fn record(handled: Log<Changed>, event: Message<Changed>) -> Handled {
    handled.lock().unwrap().push(*event.payload());
    Ok(())
}

/// A unique name on a shared broker.
fn queue_on(broker: &Broker) -> String {
    let queue = broker.name("billing");
    broker.leaves(format!("{queue}.retry.quorum.2m"));
    queue
}

/// Binds nothing.
fn direct(mq: &Client, queue: &str) -> Subscribe {
    mq.subscribe(queue, Router::new().on(Changed::TYPE, accept))
}

async fn send_to(mq: &Client, queue: &str, event: Changed) {
    let send = mq.send_to_queue(queue, &event).message_type(Changed::TYPE);
    send.ordering_key(event.0.to_string()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn failing_event_gets_ten_attempts_then_is_dead_lettered() {
    let (broker, mq) = client().await;
    let attempts = Log::default();
    let fail = async |attempts: Log<Instant>, _: Message<Changed>| -> Handled {
        attempts.lock().unwrap().push(Instant::now());
        Err(HandlerError::from("the bank is unavailable"))
    };
    let router = Router::with_state(Arc::clone(&attempts)).on_event(fail);
    let _consumer = mq.subscribe("billing", router).await.unwrap();
    mq.send(&Changed('a', 1)).await.unwrap();
    sleep(HOUR).await;

    let attempts = attempts.lock().unwrap();
    assert_eq!(attempts.len(), 10);
    for (pair, seconds) in attempts.windows(2).zip([1, 5, 25, 120, 120, 120, 120, 120, 120]) {
        let ratio = (pair[1] - pair[0]).as_secs_f64() / f64::from(seconds);
        assert!((0.75..1.25).contains(&ratio), "{ratio} times {seconds} s");
    }
    assert_eq!(broker.queue("billing.dlq").unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn hanging_handler_times_out_as_preset_or_overridden() {
    let cases: [(fn(Subscribe) -> Subscribe, u64); 4] = [
        (|it| it.retry(RetryPolicy::none()), 60),
        (|it| it.retry(RetryPolicy::none()).handler_timeout(Duration::from_secs(90)), 90),
        (|it| it.ordered().on_failure(OnFailure::skip()), 60),
        (|it| it.on_failure(OnFailure::skip()).ordered(), 60),
    ];
    for (change, seconds) in cases {
        let (broker, mq) = client().await;
        let subscribe = mq.subscribe("billing", Router::new().on_event(hang));
        let _consumer = change(subscribe).await.unwrap();
        mq.send(&Changed('a', 1)).await.unwrap();
        sleep(Duration::from_secs(seconds - 1)).await;
        assert_eq!(broker.queue("billing.dlq").unwrap().len(), 0);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(broker.queue("billing.dlq").unwrap().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn ordered_key_outlasts_an_outage_while_others_continue() {
    let (_broker, mq) = client().await;
    let handled = Log::default();
    let recovery = Instant::now() + HOUR / 3;
    let apply = async |(handled, recovery): (Log<Changed>, Instant), event: Message<Changed>| {
        if *event.payload() == Changed('a', 1) && Instant::now() < recovery {
            return Err(HandlerError::from("the bank is unavailable"));
        }
        handled.lock().unwrap().push(*event.payload());
        Ok(())
    };
    let router = Router::with_state((Arc::clone(&handled), recovery)).on_event(apply);
    let _consumer = mq.subscribe("billing", router).ordered().await.unwrap();
    for event in [Changed('a', 1), Changed('a', 2), Changed('b', 1)] {
        mq.send(&event).await.unwrap();
    }
    sleep(HOUR / 3 + SOON).await;
    assert_eq!(*handled.lock().unwrap(), [Changed('b', 1), Changed('a', 1), Changed('a', 2)]);
}

#[tokio::test]
async fn invalid_settings_declare_nothing() {
    let (broker, mq) = client().await;
    let billing = || direct(&mq, "billing");
    for (subscribe, advice) in [
        (billing().concurrency(0), "at least 1"),
        (billing().retry(RetryPolicy::fixed(2, SOON)).ordered(), "use `on_failure`"),
        (billing().on_failure(OnFailure::skip()), "requires ordering"),
        (billing().consumer(|it| it.ordered_by_header("tenant")), "add `ordered`"),
        (billing().queue(|_| Queue::new("other")), "keep the name"),
        (billing().queue(Queue::classic).consumer(|it| it.declare(false)), "remove one"),
        (mq.subscribe("billing", Router::new()), "no handler"),
        (direct(&mq, ""), "no name"),
    ] {
        let error = subscribe.await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(advice), "{error}");
    }
    assert!(broker.queues().is_empty());
}

#[tokio::test]
async fn declare_false_uses_only_what_exists() {
    let (broker, mq) = client().await;
    let subscribe = || {
        let subscribe = mq.subscribe("billing", Router::new().on_event(accept));
        subscribe.retry(RetryPolicy::none()).consumer(|it| it.declare(false))
    };
    assert_eq!(subscribe().await.unwrap_err().kind(), ErrorKind::NotFound);
    mq.declare_queue(&Queue::new("billing").classic()).await.unwrap();
    let _consumer = subscribe().await.unwrap();
    assert_eq!(broker.queues().len(), 1);
    assert!(!mq.exchange_exists("orders").await.unwrap());
}

#[tokio::test]
async fn conflicting_exchange_names_a_way_that_works() {
    let (broker, mq) = client().await;
    mq.declare(&Exchange::direct("orders").into()).await.unwrap();
    let error = mq.subscribe("billing", Router::new().on_event(accept)).await.unwrap_err();
    assert_eq!((error.kind(), error.exchange()), (ErrorKind::Conflict, Some("orders")));
    assert!(error.to_string().contains("`on` instead of `on_event`"), "{error}");

    let consumer = direct(&mq, "billing").await.unwrap();
    mq.declare(&Topology::new().bind("billing", Changed::EXCHANGE, Changed::TYPE)).await.unwrap();
    mq.send(&Changed('a', 1)).await.unwrap();
    broker.wait_until_idle(SOON).await.unwrap();
    assert_eq!(consumer.counters().acknowledged, 1);
}

/// Replaces each of three replicas while events arrive, and returns the events as handled.
async fn rolling_deploy(
    broker: &Broker,
    change: fn(Subscribe<Log<Changed>>) -> Subscribe<Log<Changed>>,
) -> Vec<Changed> {
    let queue = queue_on(broker);
    let handled = Log::default();
    let apply = async |handled: Log<Changed>, event: Message<Changed>| -> Handled {
        // Uneven work, so that concurrent handlers would overtake each other.
        sleep(Duration::from_millis((event.payload().1 * 7 % 20).into())).await;
        handled.lock().unwrap().push(*event.payload());
        Ok(())
    };
    let start = async || {
        let mq = broker.client().await;
        let router = Router::with_state(Arc::clone(&handled)).on(Changed::TYPE, apply);
        let consumer = change(mq.subscribe(&queue, router).concurrency(4)).await.unwrap();
        (mq, consumer)
    };
    let mut replicas: [_; 3] = tokio::join!(start(), start(), start()).into();
    let mut events = deployed_events();
    for replica in &mut replicas {
        let (old, _consumer) = std::mem::replace(replica, start().await);
        for event in events.by_ref().take(20) {
            send_to(&old, &queue, event).await;
        }
        old.close().await.unwrap();
    }
    eventually("all are handled", SOON, async || handled.lock().unwrap().len() >= 60).await;
    for (mq, _) in &replicas {
        mq.close().await.unwrap();
    }
    handled.lock().unwrap().clone()
}

fn deployed_events() -> impl Iterator<Item = Changed> {
    (0..30).flat_map(|number| [Changed('a', number), Changed('b', number)])
}

// Single-threaded, so that the log has every task's warnings.
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn rolling_deploy_handles_each_event_once_without_a_warning() {
    let broker = Broker::rabbitmq(testkit::amqp4_url());
    let (log, _guard) = testkit::logs::of_this_thread();
    let mut expected: Vec<_> = deployed_events().collect();
    expected.sort_by_key(|event| event.0);
    let deploys = async |broker: Broker| {
        let mut handled = rolling_deploy(&broker, |it| it).await;
        handled.sort_by_key(|event| (event.0, event.1));
        assert_eq!(handled, expected);

        let mut handled = rolling_deploy(&broker, Subscribe::ordered).await;
        handled.sort_by_key(|event| event.0);
        assert_eq!(handled, expected);
    };
    broker.run(deploys).await;
    assert_eq!(log.lines_with(&["WARN"]), [""; 0]);
}

on_every_broker! {
    async fn conflicting_queue_is_kept_and_names_a_way_that_works(broker: Broker) {
        let mq = broker.client().await;
        let name = queue_on(&broker);
        let existing = Queue::new(&name);
        broker.client().await.declare_queue(&existing).await.unwrap();
        send_to(&mq, &name, Changed('a', 1)).await;

        for subscribe in [direct(&mq, &name), direct(&mq, &name).ordered()] {
            let error = subscribe.await.unwrap_err();
            assert_eq!((error.kind(), error.queue()), (ErrorKind::Conflict, Some(&*name)));
            let text = error.to_string();
            assert!(text.contains(&error.conflict().unwrap().argument), "{text}");
            assert!(text.contains(".queue(|_| Queue::new("), "{text}");
        }
        let consumer = direct(&mq, &name).queue(|_| existing).await.unwrap();
        eventually("it is handled", SOON, async || consumer.counters().acknowledged == 1).await;
        mq.close().await.unwrap();
    }

    async fn queue_is_shared_with_a_declaration_by_hand_in_either_order(broker: Broker) {
        let mq = broker.client().await;
        let [upgraded, rolled_back] = [queue_on(&broker), queue_on(&broker)];
        mq.declare_queue(&Queue::new(&upgraded).dead_letters()).await.unwrap();
        for name in [&upgraded, &rolled_back] {
            direct(&mq, name).await.unwrap().close().await.unwrap();
            mq.declare_queue(&Queue::new(name).dead_letters()).await.unwrap();
        }
        let classic = Queue::new(format!("{rolled_back}.dlq")).classic();
        assert_eq!(mq.declare_queue(&classic).await.unwrap_err().kind(), ErrorKind::Conflict);
        mq.close().await.unwrap();
    }
}
