//! Code that blocks the runtime costs neither the connection nor a spurious timeout.

use std::{assert_matches, pin::pin, thread, time::Duration};

use acemq::{Message, Queue};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, unique};

use crate::consumer::fixture::{next, recorder, settled};

/// RabbitMQ drops a silent connection with `heartbeat=1` after about 3 s.
const STALL: Duration = Duration::from_secs(5);

async fn blocking_handler_runs_once(url: String) {
    let mq = acemq::connect(url).await.unwrap();
    let queue = unique("stall");
    mq.declare_queue(&Queue::new(&*queue)).await.unwrap();
    // Large enough that the second message is still arriving when the first one blocks.
    let large = "x".repeat(2 << 20);
    for payload in ["block", &large] {
        mq.send_to_queue(&queue, payload).await.unwrap();
    }
    let (record, mut seen) = recorder::<String>();
    let handler = move |message: Message<String>| {
        if message.payload() == "block" {
            thread::sleep(STALL);
        }
        record(message)
    };
    let consumer = mq.consumer::<String>(&*queue).declare(false).start(handler).await.unwrap();
    for payload in ["block", &large] {
        let message = next(&mut seen).await;
        assert!(message.payload() == payload && !message.redelivered());
    }
    mq.send_to_queue(&queue, "after").await.unwrap();
    assert_eq!(next(&mut seen).await.payload(), "after");
    settled(&consumer, 3).await;
    assert_eq!(consumer.counters().losses, 0);
    consumer.close().await.unwrap();
    mq.delete_queue(&queue).await.unwrap();
    mq.close().await.unwrap();
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn blocking_handler_runs_once_on_single_thread() {
    let url = testkit::amqp_url();
    blocking_handler_runs_once(format!("{url}?heartbeat=1")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
#[ignore = "needs RabbitMQ"]
async fn blocking_handler_runs_once_with_idle_workers() {
    let url = testkit::amqp_url();
    blocking_handler_runs_once(format!("{url}?heartbeat=1")).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn blocking_handler_runs_once_over_tls() {
    let options =
        BrokerOptions { version: BrokerVersion::V4, tls: true, ..BrokerOptions::default() };
    let broker = OwnBroker::start_with(options).await;
    let (url, ca) = (broker.tls_url(), broker.ca_file());
    blocking_handler_runs_once(format!("{url}?heartbeat=1&cacertfile={}", ca.display())).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn operations_that_span_a_stall_do_not_time_out() {
    let url = testkit::amqp_url();
    let bound = Duration::from_secs(3);
    let mq = acemq::connect(url).confirm_timeout(bound).connect_timeout(bound).await.unwrap();
    let queue = unique("stall");
    mq.declare_queue(&Queue::new(&*queue)).await.unwrap();
    let publisher = mq.publisher::<String>("amq.direct", &*queue);
    let mut sent = pin!(async { mq.send_to_queue(&queue, "o-1").await });
    // The first use of an exchange needs the runtime, to check that the exchange exists.
    let mut first_use = pin!(async { publisher.send(&"o-2".to_owned()).await });
    let mut health = pin!(mq.health());
    assert!(futures_util::poll!(&mut sent).is_pending());
    assert!(futures_util::poll!(&mut first_use).is_pending());
    assert!(futures_util::poll!(&mut health).is_pending());

    thread::sleep(STALL + Duration::from_secs(1));

    let confirmed = futures_util::poll!(sent);
    assert_matches!(confirmed, std::task::Poll::Ready(Ok(_)));
    let (first_use, health) = tokio::join!(first_use, health);
    assert_eq!(first_use.unwrap_err().kind(), acemq::ErrorKind::Unroutable);
    assert_eq!(health.status, acemq::health::HealthStatus::Up, "{health:?}");
    mq.delete_queue(&queue).await.unwrap();
    mq.close().await.unwrap();
}
