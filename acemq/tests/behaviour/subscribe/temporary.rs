//! Consumers of queues that the broker deletes.

use testkit::logs;

use super::*;

#[tokio::test]
async fn temporary_queue_with_permanent_companions_warns() {
    let (log, _guard) = logs::of_this_thread();
    let warnings = |queue| log.lines_with(&["WARN", "temporary queue", queue]).len();
    let (_broker, mq) = client().await;
    let lifetimes: [(&str, fn(Queue) -> Queue, usize); 4] = [
        ("q-exclusive", Queue::exclusive, 1),
        ("q-auto-delete", Queue::auto_delete, 1),
        ("q-expiring", |queue| queue.expires(HOUR), 1),
        ("q-lasting", Queue::classic, 0),
    ];
    for (queue, lifetime, expected) in lifetimes {
        direct(&mq, queue).queue(lifetime).await.unwrap().close().await.unwrap();
        assert_eq!(warnings(queue), expected, "{queue}");
    }
    for (queue, declares) in [("q-declaring", true), ("q-alone", false)] {
        mq.declare_queue(&Queue::new(queue).exclusive()).await.unwrap();
        let _consumer = mq.consumer(queue).declare(declares).start(accept).await.unwrap();
        assert_eq!(warnings(queue), usize::from(declares), "{queue}");
    }
}
