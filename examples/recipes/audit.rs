// An audit of every event that matches `order.#`.

use acemq::{Client, Consumer, Exchange, Message, Queue, Topology, codec::RawBytes};

async fn audit(mq: &Client) -> acemq::Result<Consumer> {
    let topology = Topology::from(Exchange::topic("orders")).queue(Queue::new("audit").dead_letters());
    mq.declare(&topology.bind("audit", "orders", "order.#")).await?;
    let log = async |event: Message<bytes::Bytes>| {
        println!("{} {}", event.routing_key(), event.id());
        Ok(())
    };
    mq.consumer("audit").codec(RawBytes::any()).start(log).await
}
