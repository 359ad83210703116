//! The original exchange, routing key and type survive every failure path.

use std::time::Duration;

use acemq::{Exchange, HandlerError, Message, RetryPolicy, Topology};
use lapin::{BasicProperties, Connection, ConnectionProperties, options::BasicPublishOptions};

use super::fixture::{Fixture, next, recorder};
use crate::{on_every_broker, on_every_rabbitmq, support::Broker};

async fn bound(broker: &Broker) -> (Fixture, String) {
    let (fixture, exchange) = (Fixture::new(broker).await, broker.exchange("shop"));
    let topology =
        Topology::from(Exchange::topic(&*exchange)).bind(&*fixture.queue, &*exchange, "#");
    fixture.mq.declare(&topology).await.unwrap();
    (fixture, exchange)
}

fn destination<T>(message: &Message<T>) -> [&str; 3] {
    [message.exchange(), message.routing_key(), message.envelope().message_type()]
}

on_every_broker! {
    async fn retries_dead_letters_and_replays_keep_the_destination(broker: Broker) {
        let (fixture, exchange) = bound(&broker).await;
        // The first retry waits in the consumer, the second in the broker.
        let delay = Duration::from_millis(50);
        let policy = RetryPolicy::exponential(3, delay, 2 * delay).wait_in_broker_from(2 * delay);
        broker.leaves(format!("{}.retry.quorum.100ms", fixture.queue));
        let (record, mut seen) = recorder::<u32>();
        let fail = move |message| {
            let recorded = record(message);
            async { recorded.await.and(Err::<(), _>(HandlerError::from("no"))) }
        };
        let consumer = fixture.mq.consumer::<u32>(&*fixture.queue).retry(policy);
        let _consumer = consumer.start(fail).await.unwrap();
        let publisher = fixture.mq.publisher(&*exchange, "order.eu").message_type("OrderPlaced");
        publisher.send(&1).await.unwrap();
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        let dead = fixture.mq.peek(fixture.dead_letters()).messages().await.unwrap().remove(0);
        assert_eq!([dead.original_exchange(), dead.original_routing_key()], [&exchange, "order.eu"]);
        assert_eq!(fixture.mq.replay(&*fixture.queue).await.unwrap().moved, 1);
        for attempt in [1, 2, 3, 1, 2, 3] {
            let message = next(&mut seen).await;
            assert_eq!(destination(&message), [&exchange, "order.eu", "OrderPlaced"]);
            assert_eq!(message.attempt(), attempt);
        }
        fixture.mq.close().await.unwrap();
    }
}

on_every_rabbitmq! {
    async fn parked_plain_message_replays_with_key_as_type(broker: Broker) {
        let (fixture, exchange) = bound(&broker).await;
        let consumer = fixture.mq.consumer::<u32>(&*fixture.queue).start(recorder().0).await.unwrap();
        let plain = Connection::connect(&broker.url, ConnectionProperties::default()).await.unwrap();
        let channel = plain.create_channel().await.unwrap();
        let (options, properties) = (BasicPublishOptions::default(), BasicProperties::default());
        let to = exchange.as_str().into();
        channel.basic_publish(to, "order.placed".into(), options, b"[]", properties).await.unwrap();
        fixture.eventually_ready(&fixture.parked(), 1).await;
        consumer.close().await.unwrap();
        assert_eq!(fixture.mq.replay(&*fixture.queue).parked().await.unwrap().moved, 1);
        let replayed = fixture.take(&fixture.queue).await;
        assert_eq!(destination(&replayed), [&exchange, "order.placed", "order.placed"]);
        plain.close(200, "OK".into()).await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}
