//! Replaying a dead-letter queue that several queues share.

use std::time::Duration;

use acemq::{ErrorKind, Queue};

use super::{fill, numbers, with_dead_letters};
use crate::{consumer::fixture::Fixture, on_every_broker, support::Broker};

/// The dead letters 0 and 1 failed in the fixture's queue, and 2 and 3 in the returned, deleted one.
async fn shared_dlq(broker: &Broker) -> (Fixture, String) {
    let (fixture, refunds) = (with_dead_letters(broker, 2).await, broker.name("refunds"));
    let queue = Queue::new(&*refunds).classic().message_ttl(Duration::from_millis(1));
    let queue = queue.dead_letter_exchange("").dead_letter_routing_key(fixture.dead_letters());
    fixture.mq.declare_queue(&queue).await.unwrap();
    fill(&fixture.mq, &refunds, 2..4).await;
    fixture.eventually_ready(&fixture.dead_letters(), 4).await;
    fixture.mq.delete_queue(&refunds).await.unwrap();
    (fixture, refunds)
}

on_every_broker! {
    async fn messages_return_to_the_queue_in_which_they_failed(broker: Broker) {
        let (fixture, refunds) = shared_dlq(&broker).await;
        fixture.mq.declare_queue(&Queue::new(&*refunds).classic()).await.unwrap();
        assert_eq!(fixture.mq.replay(&*fixture.queue).await.unwrap().moved, 4);
        assert_eq!(numbers(&broker, &fixture.queue).await, [0, 1]);
        assert_eq!(numbers(&broker, &refunds).await, [2, 3]);
        fixture.mq.close().await.unwrap();
    }

    async fn deleted_origin_needs_an_explicit_target(broker: Broker) {
        let (fixture, _) = shared_dlq(&broker).await;
        let outcome = fixture.mq.replay(&*fixture.queue).await.unwrap();
        let error = outcome.error().unwrap();
        assert!(error.kind() == ErrorKind::NotFound && error.to_string().contains("into_queue"));
        let redirected = fixture.mq.replay(&*fixture.queue).into_queue(&*fixture.queue).await.unwrap();
        assert_eq!((outcome.moved, redirected.moved), (2, 2));
        assert_eq!(numbers(&broker, &fixture.queue).await, [0, 1, 2, 3]);
        fixture.mq.close().await.unwrap();
    }
}
