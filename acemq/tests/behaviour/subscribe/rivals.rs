//! Two subscriptions of one process to one queue.

use testkit::logs;

use super::*;

const WARNING: [&str; 3] = ["WARN", "different router", "billing"];

#[tokio::test]
async fn different_router_on_same_queue_warns() {
    let (log, _guard) = logs::of_this_thread();
    let (broker, mq) = client().await;
    let second_client = acemq::connect(broker.url()).await.unwrap();
    let _first = mq.subscribe("billing", Router::new().on_event(accept)).await.unwrap();
    let rivals = [
        mq.subscribe("billing", Router::new().on_event(hang)),
        mq.subscribe("billing", Router::new().on("order.paid", accept)),
        second_client.subscribe("billing", Router::new().on_event(hang)),
    ];
    for (before, rival) in rivals.into_iter().enumerate() {
        rival.await.unwrap().close().await.unwrap();
        assert_eq!(log.lines_with(&WARNING).len(), before + 1);
    }
}

#[tokio::test]
async fn replica_successor_and_other_queue_or_broker_do_not_warn() {
    let (log, _guard) = logs::of_this_thread();
    let (_broker, mq) = client().await;
    let (_other_broker, elsewhere) = client().await;
    let router = Router::new().on_event(accept).ignore("order.paid");
    let first = mq.subscribe("billing", router).await.unwrap();
    let router = Router::new().ignore("order.paid").on_event(accept);
    let replica = mq.subscribe("billing", router).await.unwrap();
    let _mailer = mq.subscribe("mailer", Router::new().on_event(hang)).await.unwrap();
    let _other = elsewhere.subscribe("billing", Router::new().on_event(hang)).await.unwrap();
    first.close().await.unwrap();
    replica.close().await.unwrap();
    let _successor = mq.subscribe("billing", Router::new().on_event(hang)).await.unwrap();
    assert_eq!(log.lines_with(&WARNING[..2]), [""; 0]);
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
