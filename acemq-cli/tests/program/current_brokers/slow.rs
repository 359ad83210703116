//! From 4.4.1, a connection has 256 channels by default.

use acemq::{ErrorKind, HandlerError, Message, consume::Router};
use testkit::{BrokerVersion, VirtualHost};

/// The manual gives the margin, and the error the setting.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn partitions_need_a_channel_each_and_four_more() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let start = async |count| {
        let mq = acemq::connect(format!("{}?channel_max=8", host.url())).await.unwrap();
        let router = Router::new().on("job", async |_: Message<u32>| Ok::<_, HandlerError>(()));
        let consumer = mq.subscribe(format!("jobs-{count}"), router).partitions(count).await;
        (mq, consumer)
    };
    let (mq, consumer) = start(4).await;
    let _consumer = consumer.unwrap();
    assert!(mq.inspect_queue("jobs-4.p3").await.unwrap().is_some());

    let error = start(8).await.1.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LimitReached, "{error}");
    for part in ["channel_max allows 8", "partition", "rabbitmq.conf"] {
        assert!(error.to_string().contains(part), "{error}");
    }
}
