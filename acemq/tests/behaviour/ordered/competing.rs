//! Ordered consumers of a queue that would deliver to several replicas at once.

use acemq::{ErrorKind, HandlerError, Message, Queue, consume::Router};

use super::partitions_of;
use crate::{on_every_broker, support::Broker};

async fn accept(_: Message<u32>) -> Result<(), HandlerError> {
    Ok(())
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(started: acemq::Result<T>) {
    let error = started.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("`assume_single_consumer()`"), "{error}");
}

on_every_broker! {
    // promise: OR-13
    async fn queue_without_single_active_consumer_is_refused(broker: Broker) {
        let (owner, other) = (broker.client().await, broker.client().await);
        for kind in [Queue::dead_letters, Queue::classic] {
            let queue = broker.name("orders");
            owner.declare_queue(&kind(Queue::new(&queue))).await.unwrap();
            owner.send_to_queue(&queue, &1).await.unwrap();
            for mq in [&owner, &other] {
                let consumer = || mq.consumer(&queue);
                for ordered in [
                    consumer().ordered_by_key(),
                    consumer().ordered_by_key().declare(false),
                    consumer().ordered_by_header("tenant"),
                    consumer().ordered_by(u32::to_string),
                ] {
                    assert_refused(ordered.start(accept).await);
                }
                assert_refused(consumer().ordered_by_key().start(accept).group(1).await);
            }
            assert_eq!(owner.inspect_queue(&queue).await.unwrap().unwrap().messages, 1);
        }
    }

    async fn queue_with_single_active_consumer_takes_two_replicas(broker: Broker) {
        let (owner, other) = (broker.client().await, broker.client().await);
        for kind in [Queue::dead_letters, Queue::classic, Queue::ordered] {
            let queue = broker.name("orders");
            owner.declare_queue(&kind(Queue::new(&queue).single_active_consumer())).await.unwrap();
            let first = owner.consumer(&queue).ordered_by_key().start(accept).await.unwrap();
            let second = other.consumer(&queue).ordered_by_key().start(accept).await.unwrap();
            tokio::try_join!(first.close(), second.close()).unwrap();
        }
    }

    async fn subscription_to_untyped_classic_queue_needs_no_dead_letter_exchange(broker: Broker) {
        let (mq, name) = (broker.client().await, broker.name("orders"));
        let shared = Queue::new(&name).untyped().single_active_consumer();
        let subscribe = mq.subscribe(&name, Router::new().on("order.placed", accept));
        subscribe.ordered().queue(|_| shared).await.unwrap().close().await.unwrap();
    }

    async fn exclusive_consumer_is_refused_only_where_the_broker_ignores_it(broker: Broker) {
        let (owner, other) = (broker.client().await, broker.client().await);
        let (classic, quorum) = (broker.name("classic"), broker.name("quorum"));
        owner.declare_queue(&Queue::new(&classic).classic()).await.unwrap();
        owner.declare_queue(&Queue::new(&quorum).dead_letters()).await.unwrap();
        for mq in [&owner, &other] {
            let start = |queue: &str| mq.consumer(queue).ordered_by_key().exclusive().start(accept);
            start(&classic).await.unwrap().close().await.unwrap();
            assert_refused(start(&quorum).await);
        }
    }

    async fn partitions_without_single_active_consumer_are_refused(broker: Broker) {
        let (owner, mq) = (broker.client().await, broker.client().await);
        let name = partitions_of(&broker, "orders", 1);
        owner.declare_queue(&Queue::new(format!("{name}.p0")).dead_letters()).await.unwrap();
        for declares in [true, false] {
            let orders = mq.partitions(&*name, 1).declare(declares).await.unwrap();
            assert_refused(orders.consumer().start(accept).await);
            let stated = orders.consumer().assume_single_consumer().start(accept);
            stated.await.unwrap().close().await.unwrap();
        }
        mq.delete_exchange(&name).await.unwrap();
    }
}

#[tokio::test]
async fn subscription_is_refused_before_it_declares_such_a_queue() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let jobs = || {
        let jobs = mq.subscribe("jobs", Router::new().on("job", accept));
        jobs.queue(|_| Queue::new("jobs").dead_letters())
    };
    assert_refused(jobs().ordered().await);
    assert_refused(jobs().partitions(2).await);
    assert!(broker.memory.as_ref().unwrap().queues().is_empty());

    let stated = || jobs().consumer(|consumer| consumer.assume_single_consumer());
    stated().ordered().await.unwrap().close().await.unwrap();
    stated().partitions(2).await.unwrap().close().await.unwrap();
    assert_refused(stated().await);
}
