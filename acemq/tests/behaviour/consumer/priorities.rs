//! Queues that are not first in, first out.

use std::{sync::Arc, time::Duration};

use acemq::{HandlerError, Message, Queue, RetryPolicy, consume::Router};
use tokio::sync::Semaphore;

use super::fixture::{Fixture, next, recorder};
use crate::{
    on_every_rabbitmq,
    support::{Broker, wire},
};

on_every_rabbitmq! {
    // A classic priority queue is strict on every version, like a quorum queue on RabbitMQ 4.3.
    async fn failing_high_priority_message_does_not_keep_the_circuit_open(broker: Broker) {
        let (mq, queue) = (broker.client().await, broker.name("orders"));
        let strict = Queue::new(&*queue).classic().dead_letters().argument("x-max-priority", 9);
        mq.declare_queue(&strict).await.unwrap();
        mq.send_to_queue(&queue, "fails").priority(9).await.unwrap();
        mq.send_to_queue(&queue, "works").priority(1).await.unwrap();
        let (record, mut seen) = recorder::<String>();
        let handler = move |message: Message<String>| {
            let fails = message.payload() == "fails";
            let recorded = record(message);
            async move { if fails { Err(HandlerError::from("on purpose")) } else { recorded.await } }
        };
        let builder = mq.consumer::<String>(&*queue).prefetch(1);
        let builder = builder.circuit_breaker(1, Duration::from_millis(200));
        let _consumer = builder.start(handler).await.unwrap();
        for (payload, priority) in [("fails", 9), ("works", 1), ("fails", 9)] {
            let message = next(&mut seen).await;
            assert_eq!((&**message.payload(), message.properties().priority()), (payload, Some(priority)));
        }
        mq.close().await.unwrap();
    }

    async fn quorum_delay_queue_holds_no_priorities_and_the_dead_letter_has_its_own(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let waits = |suffix: &str| format!("{}.retry.quorum.{suffix}", fixture.queue);
        let fails = async |message: Message<String>| {
            let delay = Duration::from_secs(if message.payload() == "waits" { 60 } else { 1 });
            Err::<(), _>(HandlerError::from(acemq::retry_after(delay, "on purpose")))
        };
        ["1s", "1m"].map(waits).into_iter().for_each(|queue| broker.leaves(queue));
        let second = Duration::from_secs(1);
        let policy = RetryPolicy::fixed(2, second).wait_in_broker_from(second);
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).retry(policy);
        let _consumer = builder.start(fails).await.unwrap();
        for payload in ["waits", "returns"] {
            fixture.mq.send_to_queue(&fixture.queue, payload).priority(9).await.unwrap();
        }
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        let dead = wire::take_one(&broker, &fixture.dead_letters()).await;
        assert_eq!(dead.properties["priority"], "9");
        assert!(!dead.headers.contains_key("x-acemq-priority"), "{dead:?}");
        let waiting = wire::take_one(&broker, &waits("1m")).await;
        assert!(!waiting.properties.contains_key("priority"), "{waiting:?}");
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn priority_of_5_overtakes_backlog_if_prefetch_is_the_concurrency() {
    let overtakes = async |broker: Broker| {
        let (mq, queue) = (broker.client().await, broker.name("jobs"));
        broker.leaves(format!("{queue}.retry.quorum.2m"));
        let (record, mut seen) = recorder::<u32>();
        let finished = Arc::new(Semaphore::new(0));
        let run = move |finished: Arc<Semaphore>, job: Message<u32>| {
            let recorded = record(job);
            async move {
                recorded.await?;
                finished.acquire().await?.forget();
                Ok::<_, HandlerError>(())
            }
        };
        let router = Router::with_state(Arc::clone(&finished)).on("job", run);
        let _jobs = mq.subscribe(&queue, router).consumer(|it| it.prefetch(1)).await.unwrap();
        let jobs = mq.publisher::<u32>("", &*queue).message_type("job");
        jobs.send_all(&Vec::from_iter(0..30)).await.unwrap();
        assert_eq!(*next(&mut seen).await.payload(), 0);

        jobs.send(&99).priority(5).await.unwrap();
        finished.add_permits(31);
        // Before 4.3, every third delivery has the normal priority.
        let following = [*next(&mut seen).await.payload(), *next(&mut seen).await.payload()];
        assert!(following.contains(&99), "{following:?}");
        mq.close().await.unwrap();
    };
    Broker::rabbitmq(testkit::amqp4_url()).run(overtakes).await;
}
