//! What an ordered queue reports while a key fails, or while a consumer ignores its order.

use super::*;

#[tokio::test(start_paused = true)]
async fn health_tells_a_waiting_key_from_a_stopped_queue() {
    let (_broker, mq) = client().await;
    let apply = async |event: Message<Changed>| -> anyhow::Result<()> {
        anyhow::ensure!(event.payload().0 != 'a', "the tenant is suspended");
        Ok(())
    };
    let _consumer = mq.subscribe("billing", Router::new().on_event(apply)).ordered().await.unwrap();
    for number in 1..20 {
        mq.send(&Changed('a', number)).await.unwrap();
    }
    sleep(SOON).await;
    let detail = degradation(&mq).await.unwrap();
    assert!(detail.starts_with(r#"key "a" has halted"#), "{detail}");

    mq.send(&Changed('a', 20)).await.unwrap();
    sleep(SOON).await;
    let detail = degradation(&mq).await.unwrap();
    assert!(detail.starts_with("the queue has stopped"), "{detail}");
    assert!(detail.contains(r#"key "a""#) && detail.contains("suspended"), "{detail}");
}

// Single-threaded, so that the log has every task's warnings.
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn unordered_consumer_of_ordered_queue_warns() {
    let broker = Broker::rabbitmq(testkit::amqp4_url());
    let (log, _guard) = testkit::logs::of_this_thread();
    let warns = async |broker: Broker| {
        let (declaring, other) = (broker.client().await, broker.client().await);
        let declarations: [(fn(Queue) -> Queue, usize); 2] =
            [(Queue::ordered, 2), (Queue::dead_letters, 0)];
        for (declaration, warnings) in declarations {
            let queue = broker.name("billing");
            declaring.declare_queue(&declaration(Queue::new(&queue))).await.unwrap();
            for mq in [&declaring, &other] {
                let consumer = mq.consumer(&queue).concurrency(8).start(accept).await.unwrap();
                consumer.close().await.unwrap();
            }
            assert_eq!(log.lines_with(&["WARN", &queue, "out of order"]).len(), warnings);
        }
    };
    broker.run(warns).await;
}
