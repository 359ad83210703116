//! Declaring what other clients declare: non-durable queues and the exchanges of plugins.

use acemq::{ErrorKind, Exchange, Queue, Topology, health::HealthStatus};
use lapin::{Connection, ConnectionProperties, options::QueueDeclareOptions, types::FieldTable};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, Proxy, eventually};

use crate::{
    consumer::fixture::{SOON, next, recorder},
    on_every_broker, on_every_rabbitmq,
};

/// Whether the broker refuses transient queues, as only RabbitMQ 4.3 or later may. Debian's build of it
/// permits them.
async fn refuses_transient_queues(broker: &crate::support::Broker) -> bool {
    let queue = Queue::new(broker.name("probe")).transient();
    let Err(error) = broker.client().await.declare_queue(&queue).await else { return false };
    assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
    assert!(testkit::is_rabbitmq_4_3(&broker.url).await, "{error}");
    true
}

on_every_rabbitmq! {
    async fn transient_queue_matches_lapin_default(broker: Broker) {
        let mq = broker.client().await;
        let lapin = Connection::connect(&broker.url, ConnectionProperties::default()).await.unwrap();
        let channel = lapin.create_channel().await.unwrap();
        if refuses_transient_queues(&broker).await {
            let name = (*broker.name("jobs")).into();
            let declare = channel.queue_declare(name, Default::default(), FieldTable::default());
            assert!(declare.await.is_err(), "only acemq is refused");
            return;
        }
        let cases = [(false, false), (false, true), (true, false), (true, true)];
        for (auto_delete, is_lapin_first) in cases {
            let name = broker.name("jobs");
            let options = QueueDeclareOptions { auto_delete, ..QueueDeclareOptions::default() };
            let declare = || channel.queue_declare((*name).into(), options, FieldTable::default());
            if is_lapin_first {
                declare().await.unwrap();
            }
            let queue = Queue::new(&name).transient();
            let queue = if auto_delete { queue.auto_delete() } else { queue };
            mq.declare_queue(&queue).await.unwrap();
            declare().await.unwrap();
            let (record, mut seen) = recorder::<u32>();
            let _consumer = mq.consumer(&name).start(record).await.unwrap();
            mq.send_to_queue(&name, &7).await.unwrap();
            assert_eq!(*next(&mut seen).await.payload(), 7);
        }
        mq.close().await.unwrap();
    }
}

on_every_broker! {
    // A classic queue also vanishes with its node, while connections to other nodes stay open.
    async fn consumer_redeclares_lost_transient_queue(broker: Broker) {
        let mq = broker.client().await;
        let name = broker.name("jobs");
        let topology = Topology::from(match refuses_transient_queues(&broker).await {
            true => Queue::new(&name).auto_delete(),
            false => Queue::new(&name).transient(),
        });
        mq.declare(&topology.bind(&name, "amq.direct", &name)).await.unwrap();
        let (record, mut seen) = recorder::<u32>();
        let _consumer = mq.consumer(&name).start(record).await.unwrap();

        broker.client().await.delete_queue(&name).await.unwrap();

        let jobs = mq.publisher::<u32>("amq.direct", &name);
        eventually("it is routed", SOON, async || jobs.send(&7).await.is_ok()).await;
        assert_eq!(*next(&mut seen).await.payload(), 7);
        mq.close().await.unwrap();
    }

    async fn unknown_exchange_type_is_explained(broker: Broker) {
        let mq = broker.client().await;
        let name = broker.exchange("hashed");
        let declare = async |kind| {
            mq.declare(&Exchange::custom(&name, kind).into()).await.unwrap_err()
        };
        assert_eq!(declare(&*"x".repeat(256).leak()).await.kind(), ErrorKind::TooLarge);
        let error = declare("x-absent").await;
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
        assert!(error.to_string().contains("plugin"), "{error}");
        eventually("the client works", SOON, async || mq.exchange_exists(&name).await.is_ok()).await;
        mq.close().await.unwrap();
    }
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn consistent_hash_spreads_keys_on_rabbitmq_3_and_4() {
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        let plugins = vec!["rabbitmq_consistent_hash_exchange"];
        let broker =
            OwnBroker::start_with(BrokerOptions { version, plugins, ..BrokerOptions::default() })
                .await;
        let mq = acemq::connect(broker.url()).await.unwrap();
        let mut topology = Topology::from(Exchange::custom("jobs", "x-consistent-hash"));
        for queue in ["left", "right"] {
            topology = topology.queue(Queue::new(queue).classic()).bind(queue, "jobs", "1");
        }
        let plan = mq.apply(&topology).await.unwrap().to_string();
        assert!(plan.contains("exchange jobs (x-consistent-hash)"), "{plan}");
        mq.validate(&topology).await.unwrap();
        for key in 0..40 {
            mq.publisher::<u32>("jobs", key.to_string()).send(&key).await.unwrap();
        }
        let left = mq.purge_queue("left").await.unwrap();
        assert!((1..40).contains(&left), "{left}");
        assert_eq!(mq.purge_queue("right").await.unwrap(), 40 - left);
        mq.close().await.unwrap();
    }
}

#[cfg(feature = "_all-tests")]
mod slow {
    use super::*;

    /// A running client moves to a broker with the default of RabbitMQ 4.3.
    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn transient_queue_on_broker_without_support_stops_no_other_consumer() {
        let setting = "deprecated_features.permit.transient_nonexcl_queues";
        let config = format!("{setting} = false");
        let options =
            BrokerOptions { version: BrokerVersion::V4, config, ..BrokerOptions::default() };
        let (old, new) = tokio::join!(OwnBroker::start(), OwnBroker::start_with(options));
        let other = acemq::connect(new.url()).await.unwrap();
        other.declare_queue(&Queue::new("orders").classic()).await.unwrap();
        let mut proxy = Proxy::in_front_of(&old.url()).await;
        let mq = acemq::connect(proxy.url_for(&old.url())).await.unwrap();
        let topology = Topology::from(Queue::new("jobs").transient());
        mq.declare(&topology.queue(Queue::new("orders").classic())).await.unwrap();
        let (record, mut seen) = recorder::<u32>();
        let _jobs = mq.consumer("jobs").start(record.clone()).await.unwrap();
        let _orders = mq.consumer("orders").start(record).await.unwrap();

        proxy.cut().await;
        proxy.redirect(&new.url());
        proxy.restore().await;

        let error = other.declare_queue(&Queue::new("more").transient()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
        assert!(error.to_string().contains(setting), "{error}");
        other.send_to_queue("orders", &7).await.unwrap();
        assert_eq!(*next(&mut seen).await.payload(), 7);
        let health = mq.health().await;
        assert!(format!("{health:?}").contains("remove `transient()`"), "{health:?}");

        // A new release declares the queue as durable.
        let durable = Queue::new("jobs").classic();
        eventually("it is declared", SOON, async || other.declare_queue(&durable).await.is_ok())
            .await;
        eventually("all are up", SOON, async || mq.health().await.status == HealthStatus::Up).await;
        mq.close().await.unwrap();
    }
}
