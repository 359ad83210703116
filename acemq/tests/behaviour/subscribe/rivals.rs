//! Two subscriptions of one process to one queue.

use super::*;

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(started: acemq::Result<T>) {
    let error = started.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("its own queue"), "{error}");
}

#[derive(Serialize, Deserialize)]
struct Paid {}

impl Event for Paid {
    const EXCHANGE: &str = "payments";
    const TYPE: &str = "order.paid";
}

#[tokio::test]
async fn different_router_on_same_queue_is_refused_and_binds_nothing() {
    let (broker, mq) = client().await;
    let first = mq.subscribe("billing", Router::new().on_event(accept)).await.unwrap();
    let paid = Router::new().on_event(async |_: Message<Paid>| anyhow::Ok(()));
    assert_refused(mq.subscribe("billing", paid).await);
    assert_refused(mq.subscribe("billing", Router::new().on_event(hang)).await);
    assert!(!mq.exchange_exists(Paid::EXCHANGE).await.unwrap());

    mq.send(&Changed('a', 1)).await.unwrap();
    broker.wait_until_idle(SOON).await.unwrap();
    assert_eq!(first.counters().acknowledged, 1);
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn one_of_two_clients_that_start_different_routers_together_is_refused() {
    let start_both = async |broker: Broker| {
        let (one, other, queue) = (broker.client().await, broker.client().await, queue_on(&broker));
        let rival = other.subscribe(&queue, Router::new().on("order.paid", accept));
        match tokio::join!(direct(&one, &queue).into_future(), rival.into_future()) {
            (Ok(_running), refused) | (refused, Ok(_running)) => assert_refused(refused),
            neither => panic!("{neither:?}"),
        }
    };
    Broker::rabbitmq(testkit::amqp4_url()).run(start_both).await;
}

#[tokio::test]
async fn replica_successor_and_other_queue_or_broker_are_accepted() {
    let (broker, mq) = client().await;
    let (_other_broker, elsewhere) = client().await;
    let router = Router::new().on_event(accept).ignore("order.paid");
    let first = mq.subscribe("billing", router).await.unwrap();
    let router = Router::new().ignore("order.paid").on_event(accept);
    let replica = mq.subscribe("billing", router).await.unwrap();
    let _mailer = mq.subscribe("mailer", Router::new().on_event(hang)).await.unwrap();
    let _other = elsewhere.subscribe("billing", Router::new().on_event(hang)).await.unwrap();
    // Each client of a memory broker stands for a process.
    let next_release = acemq::connect(broker.url()).await.unwrap();
    let _next = next_release.subscribe("billing", Router::new().on_event(hang)).await.unwrap();
    first.close().await.unwrap();
    drop(replica);
    let successor = mq.subscribe("billing", Router::new().on_event(hang)).await.unwrap();
    assert_eq!(successor.queue(), "billing");
}

#[tokio::test(start_paused = true)]
async fn unknown_type_advises_own_queue_before_ignore() {
    let (_broker, mq) = client().await;
    let _consumer = direct(&mq, "billing").await.unwrap();
    mq.send_to_queue("billing", &Changed('a', 1)).message_type("order.paid").await.unwrap();
    eventually("it is reported", SOON, async || degradation(&mq).await.is_some()).await;
    let detail = degradation(&mq).await.unwrap();
    let (before, _) = detail.split_once(".ignore(").unwrap();
    assert!(before.contains("its own queue"), "{detail}");
}
