//! Messages that another client or release has published.

use acemq::Queue;
use lapin::{BasicProperties, Connection, ConnectionProperties, types::FieldTable};

use super::*;
use crate::{consumer::fixture::settled, on_every_rabbitmq};

async fn publish(broker: &Broker, queue: &str, properties: BasicProperties) {
    let plain = Connection::connect(&broker.url, ConnectionProperties::default()).await.unwrap();
    let channel = plain.create_channel().await.unwrap();
    channel.confirm_select(Default::default()).await.unwrap();
    let properties = properties.with_message_id("o-1".into());
    let sent =
        channel.basic_publish("".into(), queue.into(), Default::default(), b"\"o-1\"", properties);
    assert!(sent.await.unwrap().await.unwrap().is_ack());
    plain.close(200, "OK".into()).await.unwrap();
}

on_every_rabbitmq! {
    async fn message_from_delay_queue_gets_its_call_and_replays(broker: Broker) {
        let (mq, queue, shop) = (broker.client().await, queue_on(&broker), Shop::default());
        let (exchange, delay) = (broker.exchange("shop"), broker.name("delay"));
        let subscribe = shop.subscribe(&mq, &queue);
        let consumer = subscribe.queue(|it| it.message_ttl(Duration::from_secs(1))).await.unwrap();
        consumer.pause().await.unwrap();
        let waiting = Queue::new(&delay).classic().message_ttl(Duration::ZERO);
        let waiting = waiting.dead_letter_exchange(&exchange).dead_letter_routing_key(PLACED);
        let topology = acemq::Topology::from(acemq::Exchange::topic(&exchange)).queue(waiting);
        mq.declare(&topology.bind(&queue, &exchange, PLACED)).await.unwrap();
        publish(&broker, &delay, BasicProperties::default()).await;
        holds(&mq, &format!("{queue}.dlq"), 1).await;
        consumer.resume().await.unwrap();

        assert_eq!(shop.reasons(1).await, ["o-1: expired"]);
        assert_eq!(mq.replay(&queue).await.unwrap().into_result().unwrap().moved, 1);
        settled(&consumer, 1).await;
        mq.close().await.unwrap();
    }

    /// An older replica has run a waiting message again, and kept the header that it does not know.
    async fn mark_of_earlier_failure_does_not_stop_handler(broker: Broker) {
        let (mq, queue, shop) = (broker.client().await, queue_on(&broker), Shop::default());
        let consumer = shop.subscribe(&mq, &queue).await.unwrap();
        let mut headers = FieldTable::default();
        headers.insert("x-acemq-reported".into(), 1_000_i64.into());
        headers.insert("x-acemq-failed-at".into(), 2_000_i64.into());
        let properties = BasicProperties::default().with_type(PLACED.into());
        publish(&broker, &queue, properties.with_headers(headers)).await;
        settled(&consumer, 1).await;
        mq.close().await.unwrap();
    }
}
