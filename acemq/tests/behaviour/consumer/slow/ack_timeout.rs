//! Handlers that exceed the broker's `consumer_timeout`.

use std::{
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{Consumer, ConsumerBuilder, HandlerError, Message, RetryPolicy, consume::OnFailure};
use futures_util::StreamExt as _;
use testkit::{BrokerOptions, BrokerVersion, Node, eventually};
use tokio::time::{sleep, timeout};

use super::{
    fixture::{Fixture, SOON, next, recorder, settled},
    losses::{is_recovering, reason, wait_for_resubscribe},
};
use crate::support::Broker;

/// A broker with a `consumer_timeout` of one second, which it checks frequently.
pub(crate) async fn impatient(version: BrokerVersion) -> Node {
    let config = "consumer_timeout = 1000".to_owned();
    let broker = Node::shared(BrokerOptions { version, config, ..BrokerOptions::default() }).await;
    let settings = "application:set_env(rabbit, channel_tick_interval, 200).";
    broker.ctl(&["eval", settings]).await;
    broker
}

/// Whether the text reports the consumer timeout and its fix.
pub(crate) fn mentions_consumer_timeout(text: &str) -> bool {
    ["timed out", "a delivery exceeded"].iter().any(|cause| text.contains(cause))
        && ["consumer_timeout", "handler_timeout", "prefetch"]
            .iter()
            .all(|part| text.contains(part))
}

/// Waits until the consumer has recovered from `losses` timeouts. Sends an order every few seconds
/// meanwhile, and returns how many.
///
/// On RabbitMQ 4.3, a quorum queue can lose its timer, and only further traffic starts it again.
async fn wait_for_timeouts(fixture: &Fixture, consumer: &Consumer, losses: u64) -> u64 {
    let mut recovered = pin!(wait_for_resubscribe(consumer, losses));
    let mut sent = 0;
    while timeout(Duration::from_secs(7), &mut recovered).await.is_err() {
        fixture.send("later").await;
        sent += 1;
    }
    sent
}

/// Waits until the broker has timed out a delivery to an ordinary consumer, so that any earlier
/// delivery has had the time for that too.
pub(crate) async fn pass_consumer_timeout(broker: &Node) {
    let fixture = Fixture::new(&Broker::rabbitmq(broker.url())).await;
    let hang = |_: Message<String>| std::future::pending::<Result<(), HandlerError>>();
    let consumer = fixture.mq.consumer(&*fixture.queue).start(hang).await.unwrap();
    fixture.send("slow").await;
    wait_for_timeouts(&fixture, &consumer, 2).await;
}

async fn outlives_the_ack_timeout(version: BrokerVersion) {
    let broker = impatient(version).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let fixture = Fixture::new(&Broker::rabbitmq(broker.url())).await;
    if testkit::is_rabbitmq_4_3(&broker.url()).await {
        // It does not state its timeout, so acemq assumes at least the supported minimum.
        let policy = r#"{"consumer-timeout": 60000}"#;
        broker.ctl(&["set_policy", &fixture.queue, &format!("^{}$", fixture.queue), policy]).await;
    }
    let (record, mut seen) = recorder::<String>();
    let handler = move |message: Message<String>| {
        let hangs = message.payload() == "slow";
        let recorded = record(message);
        async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            recorded.await
        }
    };
    let builder =
        fixture.mq.consumer::<String>(&*fixture.queue).retry(RetryPolicy::fixed(2, Duration::ZERO));
    let consumer = builder.start(handler).await.unwrap();
    let mut changes = consumer.states();
    let states = Arc::new(Mutex::new(Vec::new()));
    let watching = {
        let states = Arc::clone(&states);
        tokio::spawn(async move {
            while changes.changed().await.is_ok() {
                states.lock().unwrap().push(changes.borrow_and_update().clone());
            }
        })
    };
    fixture.send("slow").await;
    for order in 0..30 {
        fixture.send(&format!("o-{order}")).await;
    }
    assert_eq!(next(&mut seen).await.payload(), "slow");

    // Each timeout cancels the handler and uses one attempt.
    let mut later = wait_for_timeouts(&fixture, &consumer, 1).await;
    later += wait_for_timeouts(&fixture, &consumer, 2).await;
    fixture.eventually_ready(&fixture.dead_letters(), 1).await;
    settled(&consumer, 30 + later).await;
    let dead = fixture.take(&fixture.dead_letters()).await;
    assert_eq!(&dead.payload()[..], b"\"slow\"");
    assert_eq!(
        dead.envelope().error().unwrap(),
        "exhausted 2 attempts: the handler outlasted the broker's consumer_timeout and was cancelled"
    );
    assert_eq!(consumer.counters().losses, 2);

    let states = states.lock().unwrap().clone();
    assert!(
        states.iter().any(|state| is_recovering(state) && mentions_consumer_timeout(reason(state))),
        "{states:?}"
    );
    let logged = log.lines_with(&["WARN", "the consumer lost its channel"]);
    assert!(logged.len() == 2 && mentions_consumer_timeout(&logged[0]), "{logged:?}");
    // The connection was never lost.
    assert!(log.lines_with(&["connection lost"]).is_empty());
    fixture.mq.close().await.unwrap();
    watching.abort();
}

// Single-threaded, so that each state is recorded before the broker's next response.
// promise: BX-9
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn exceeded_ack_timeout_of_rabbitmq_3_is_recovered() {
    outlives_the_ack_timeout(BrokerVersion::V3).await;
}

// promise: BX-9
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn exceeded_ack_timeout_of_rabbitmq_4_is_recovered() {
    outlives_the_ack_timeout(BrokerVersion::V4).await;
}

/// The redelivery is decoded while the late job still has part of its timeout left.
// promise: BX-9
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn job_that_is_read_late_and_times_out_on_rabbitmq_3_runs_once() {
    let broker = impatient(BrokerVersion::V3).await;
    let in_place = OnFailure::retry_in_place(2, Duration::from_millis(1)).then_skip();
    // Each run of the slow job outlasts the timeout, and so uses one attempt.
    for (on_failure, runs) in [(None, 1), (Some(in_place), 2)] {
        let fixture = Fixture::new(&Broker::rabbitmq(broker.url())).await;
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let builder = on_failure.into_iter().fold(builder, ConsumerBuilder::reject_failures);
        let mut jobs = builder.deliveries().await.unwrap();
        let consumer = jobs.consumer();
        fixture.send("slow").await;
        // The reader is busy with something else.
        sleep(Duration::from_millis(700)).await;
        for _ in 0..runs {
            let (_, _unsettled) = timeout(SOON, jobs.next()).await.unwrap().unwrap();
            let returned = consumer.counters().returned;
            let has_timed_out = async || consumer.counters().returned > returned;
            eventually("the job has timed out", SOON, has_timed_out).await;
        }
        let dlq = fixture.dead_letters();
        tokio::select! {
            _ = jobs.next() => panic!("the job runs again with {on_failure:?}"),
            () = fixture.eventually_ready(&dlq, 1) => {}
        }
        fixture.mq.close().await.unwrap();
    }
}
