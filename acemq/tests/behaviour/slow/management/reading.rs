//! Queues, nodes, consumers, bindings.

use std::time::Duration;

use acemq::{
    Exchange, HandlerError, HeaderValue, Message, Queue, Topology, management::QueueDetails,
};
use testkit::{OwnBroker, eventually};

use super::{management, on_both_versions, own_broker};

const SOON: Duration = Duration::from_secs(30);

fn names(queues: &[QueueDetails]) -> Vec<&str> {
    queues.iter().map(|queue| &*queue.name).collect()
}

on_both_versions! {
    own_broker;

    async fn management_reads_typed_broker_objects(broker: OwnBroker) {
        let mq = acemq::connect(broker.url()).await.unwrap();
        let management = management(&broker.management_url());
        let odd = "a/b ?#%ä";
        mq.declare(
            &Topology::new()
                .exchange(Exchange::topic("orders").argument("alternate-exchange", "amq.fanout"))
                .queue(Queue::new("orders.new"))
                .queue(Queue::new(odd).classic().message_ttl(Duration::from_secs(60)))
                .bind("orders.new", "orders", "order.*"),
        )
        .await
        .unwrap();
        let cluster = management.cluster().await.unwrap();
        assert!(["3.", "4."].iter().any(|it| cluster.version.starts_with(it)), "{cluster:?}");
        let nodes = management.nodes().await.unwrap();
        assert_eq!(nodes.len(), 1);
        assert!(nodes[0].running, "{nodes:?}");
        eventually("the node tells of its alarms", SOON, async || {
            let node = management.nodes().await.unwrap().remove(0);
            (node.memory_alarm, node.disk_alarm) == (Some(false), Some(false))
        })
        .await;
        assert!(cluster.name.contains("acemq"), "{cluster:?}");
        let user = management.user().await.unwrap();
        assert_eq!((&*user.name, &*user.tags[0]), ("guest", "administrator"));

        let queues = management.queues().await.unwrap();
        assert_eq!(names(&queues), [odd, "orders.new"]);
        let queue = management.queue(odd).await.unwrap().unwrap();
        assert_eq!((&*queue.kind, queue.durable, queue.exclusive), ("classic", true, false));
        assert_eq!(queue.arguments["x-message-ttl"], HeaderValue::I64(60_000));
        assert_eq!(queues[1].kind, "quorum");
        assert!(management.queue("orders.old").await.unwrap().is_none());
        let exchange = management.exchange("orders").await.unwrap().unwrap();
        assert_eq!((&*exchange.kind, exchange.durable, exchange.internal), ("topic", true, false));
        assert_eq!(exchange.arguments["alternate-exchange"].as_str(), Some("amq.fanout"));
        assert!(management.exchange("payments").await.unwrap().is_none());

        let bindings = management.bindings_of("orders.new").await.unwrap();
        assert_eq!(bindings.len(), 1);
        assert_eq!((&*bindings[0].exchange, &*bindings[0].routing_key), ("orders", "order.*"));
        assert!(management.bindings_of(odd).await.unwrap().is_empty());
        assert!(management.bindings_of("orders.old").await.unwrap().is_empty());

        for message in ["1", "2", "3"] {
            mq.send_to_queue(odd, message).await.unwrap();
        }
        eventually("the broker has counted", SOON, async || {
            let queue = management.queue(odd).await.unwrap().unwrap();
            queue.messages_ready == Some(3) && queue.messages_unacknowledged == Some(0)
        })
        .await;
        let (gate, opened) = tokio::sync::watch::channel(false);
        let holding = mq
            .consumer::<String>(odd)
            .prefetch(2)
            .start(move |_: Message<String>| {
                let mut opened = opened.clone();
                async move {
                    let _ = opened.wait_for(|open| *open).await;
                    Ok::<_, HandlerError>(())
                }
            })
            .await
            .unwrap();
        eventually("the broker has counted again", SOON, async || {
            let queue = management.queue(odd).await.unwrap().unwrap();
            (queue.messages_ready, queue.messages_unacknowledged, queue.consumers)
                == (Some(1), Some(2), Some(1))
        })
        .await;
        let consumers = management.consumers().await.unwrap();
        assert_eq!(consumers.len(), 1);
        assert_eq!((consumers[0].queue(), consumers[0].prefetch), (odd, 2));
        assert!(consumers[0].ack_required && consumers[0].active, "{consumers:?}");
        gate.send(true).unwrap();
        holding.close().await.unwrap();

        broker.ctl(&["set_vm_memory_high_watermark", "absolute", "1MB"]).await;
        eventually("the alarm is shown", SOON, async || {
            management.nodes().await.unwrap()[0].memory_alarm == Some(true)
        })
        .await;
        broker.ctl(&["set_vm_memory_high_watermark", "0.4"]).await;
        mq.close().await.unwrap();
    }
}

mod soak {
    use super::*;

    on_both_versions! {
        own_broker;

        async fn queues_are_read_across_pages(broker: OwnBroker) {
            let mq = acemq::connect(broker.url()).await.unwrap();
            let management = management(&broker.management_url());
            let mut all: Vec<String> = (0..1_100).map(|number| format!("queue.{number}")).collect();
            for name in &all {
                mq.declare_queue(&Queue::new(&**name).classic()).await.unwrap();
            }
            all.sort();
            let started = std::time::Instant::now();
            let queues = management.queues().await.unwrap();
            println!("{} queues in {:?}", queues.len(), started.elapsed());
            assert_eq!(names(&queues), all);
            mq.close().await.unwrap();
        }
    }
}
