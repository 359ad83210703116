//! Consumers that keep a failing message, on a queue that would drop it at its delivery limit.

use std::time::Duration;

use acemq::{
    ErrorKind, HandlerError, Message, Queue,
    consume::{OnFailure, Router},
};

use super::partitions_of;
use crate::{on_every_broker, support::Broker};

const FOREVER: OnFailure = OnFailure::retry_forever(Duration::from_secs(30));

async fn accept(_: Message<u32>) -> Result<(), HandlerError> {
    Ok(())
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(started: acemq::Result<T>) {
    let error = started.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    let text = error.to_string();
    assert!(text.contains("`dead_letters()`") && text.contains("policy"), "{text}");
}

on_every_broker! {
    async fn queue_that_drops_at_its_limit_is_refused(broker: Broker) {
        let (mq, other) = (broker.client().await, broker.client().await);
        let limits: [fn(Queue) -> Queue; 2] = [|queue| queue, |queue| queue.delivery_limit(50)];
        for limit in limits {
            let queue = broker.name("jobs");
            mq.declare_queue(&limit(Queue::new(&queue).single_active_consumer())).await.unwrap();
            for mq in [&mq, &other] {
                let rejecting = || mq.consumer::<u32>(&queue).reject_failures(FOREVER);
                let ordered = || mq.consumer(&queue).ordered_by_key();
                assert_refused(ordered().start(accept).await);
                assert_refused(rejecting().start(accept).await);
                assert_refused(rejecting().deliveries().await);
                for consumer in [ordered(), rejecting()] {
                    let stated = consumer.assume_dead_letter_policy().start(accept);
                    stated.await.unwrap().close().await.unwrap();
                }
            }
        }
        mq.close().await.unwrap();
    }

    async fn partitions_that_drop_at_their_limit_are_refused(broker: Broker) {
        let (owner, mq) = (broker.client().await, broker.client().await);
        let name = partitions_of(&broker, "jobs", 1);
        owner.partitions(&*name, 1).shared_with_family().await.unwrap();
        let jobs = mq.partitions(&*name, 1).declare(false).await.unwrap();
        let consumer = || jobs.consumer().assume_single_consumer();
        assert_refused(consumer().start(accept).await);
        consumer().assume_dead_letter_policy().start(accept).await.unwrap().close().await.unwrap();
        mq.delete_exchange(&name).await.unwrap();
    }

    async fn queue_that_drops_nothing_is_accepted(broker: Broker) {
        let (mq, other) = (broker.client().await, broker.client().await);
        let unlimited = |queue: Queue| queue.delivery_limit(i32::MAX.unsigned_abs());
        for kind in [Queue::dead_letters, Queue::classic, Queue::ordered, unlimited] {
            let queue = broker.name("jobs");
            mq.declare_queue(&kind(Queue::new(&queue).single_active_consumer())).await.unwrap();
            for consumer in [
                mq.consumer(&queue).ordered_by_key(),
                mq.consumer(&queue).reject_failures(FOREVER),
                other.consumer(&queue).ordered_by_key(),
                other.consumer(&queue).reject_failures(FOREVER),
            ] {
                consumer.start(accept).await.unwrap().close().await.unwrap();
            }
        }
        mq.close().await.unwrap();
    }
}

#[tokio::test]
async fn subscription_is_refused_before_it_declares_such_a_queue() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let jobs = || {
        let jobs = mq.subscribe("jobs", Router::new().on("job", accept));
        jobs.queue(|_| Queue::new("jobs").single_active_consumer())
    };
    assert_refused(jobs().ordered().await);
    assert_refused(jobs().partitions(2).await);
    assert_refused(jobs().consumer(|consumer| consumer.reject_failures(FOREVER)).await);
    assert!(broker.memory.unwrap().queues().is_empty());
}
