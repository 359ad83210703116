//! Channel allocation and the `channel_max` limit.

use std::assert_matches;

use futures_util::FutureExt as _;
use testkit::{BrokerOptions, BrokerVersion, OwnBroker};

use super::*;
use crate::{
    error::{Error, ErrorKind, Result},
    security::Access,
    transport::LinkState,
};

fn of(queue: &str) -> Subscription {
    Subscription {
        queue: queue.to_owned(),
        prefetch: 1,
        exclusive: false,
        arguments: Headers::new(),
    }
}

async fn dial_without_publishing(url: &str) -> Arc<dyn Link> {
    let options = DialOptions { publishes: false, ..options() };
    AmqpTransport::new(url).unwrap().dial(options).await.unwrap()
}

#[track_caller]
fn refused<T: std::fmt::Debug>(asked: Result<T>, most: &str) {
    let error: Error = asked.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LimitReached, "{error:?}");
    assert!(error.is_transient());
    for part in [most, "channel_max", "each consumer"] {
        assert!(error.to_string().contains(part), "{error}");
    }
}

/// Fills the connection's channels with consumers, and checks the behaviour at the limit.
async fn exhaust_channels(url: &str, most: usize) {
    let link = dial_without_publishing(url).await;
    let publishing = dial(url).await;
    let queue = declare(&link, Headers::new()).await;
    let mut channels = Vec::new();
    // Concurrently, so that subscriptions and requests compete for channels.
    let asked = (0..most + 3).map(|_| async {
        let subscribed = link.subscribe(of(&queue)).await;
        let _ = link.inspect_queue(&queue).await;
        subscribed
    });
    let shown = format!("allows {most});");
    for subscribed in futures_util::future::join_all(asked).await {
        match subscribed {
            Ok(channel) => channels.push(channel),
            Err(error) => refused::<()>(Err(error), &shown),
        }
    }
    assert_eq!(channels.len(), most);
    // The error is immediate, not a step timeout.
    let start = std::time::Instant::now();
    refused(link.subscribe(of(&queue)).await, &shown);
    refused(link.inspect_queue(&queue).await, &shown);
    refused(link.exchange_exists("amq.topic").await, &shown);
    refused(link.delete_queue(&queue).await, &shown);
    assert!(start.elapsed() < options().step_timeout / 2);

    // Existing consumers keep receiving.
    for round in 0..2 {
        for id in 0..most {
            let id = format!("m-{round}-{id}");
            verdict(send(&publishing, message("", &queue, &id))).await.unwrap();
        }
        // With a prefetch of 1, each consumer gets one message.
        let mut held = Vec::new();
        for channel in &mut channels {
            let ConsumeEvent::Delivery(delivery) = next(channel).await else { panic!("ended") };
            held.push((channel.settler(), delivery.tag));
        }
        for (settler, tag) in held {
            assert!(settler.ack(tag));
        }
    }
    // A closed channel can be reused immediately.
    let closing = channels.pop().unwrap();
    closing.close().await.unwrap();
    assert_eq!(link.inspect_queue(&queue).await.unwrap().unwrap().consumers as usize, most - 1);
    channels.push(link.subscribe(of(&queue)).await.unwrap());
    drop(channels.pop());
    testkit::eventually("a dropped one comes back", BOUND, async || {
        link.inspect_queue(&queue).await.is_ok()
    })
    .await;
    link.close().await;
    publishing.delete_queue(&queue).await.unwrap();
    publishing.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn url_channel_max_rejects_only_extra_channel() {
    for (_, url) in testkit::brokers() {
        exhaust_channels(&format!("{url}?channel_max=4"), 4).await;
    }
}

async fn own(version: BrokerVersion, config: &str) -> OwnBroker {
    let config = config.to_owned();
    OwnBroker::start_with(BrokerOptions { version, config, ..BrokerOptions::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn broker_channel_max_rejects_only_extra_channel() {
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        let broker = own(version, "channel_max = 8").await;
        exhaust_channels(&broker.url(), 8).await;
        // The lower of the client's and the broker's limit applies.
        exhaust_channels(&format!("{}?channel_max=3", broker.url()), 3).await;
        exhaust_channels(&format!("{}?channel_max=30", broker.url()), 8).await;
        exhaust_channels(&format!("{}?channel_max=0", broker.url()), 8).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn zero_channel_max_is_unlimited() {
    let broker = own(BrokerVersion::V4, "channel_max = 0").await;
    let link = dial(&format!("{}?channel_max=0", broker.url())).await;
    let queue = declare(&link, Headers::new()).await;
    let subscribed = (0..100).map(|_| link.subscribe(of(&queue)));
    let channels = futures_util::future::try_join_all(subscribed).await.unwrap();
    assert_eq!(channels.len(), 100);
    link.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn publish_without_a_channel_for_the_exchange_check_is_sent_unchecked() {
    let url = testkit::amqp_url();
    let link = dial(&format!("{url}?channel_max=1")).await;
    let key = testkit::unique("key");
    let failure = verdict(send(&link, message("amq.direct", &key, "m-1"))).await.unwrap_err();
    assert_matches!(failure, PublishFailure::Unroutable { .. });
    let missing = testkit::unique("missing");
    let failure = verdict(send(&link, message(&missing, "key", "m-2"))).await.unwrap_err();
    let PublishFailure::Refused(error) = failure else { panic!("{failure:?}") };
    assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
    link.ping().await.unwrap();
    link.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn empty_queue_name_on_a_reused_channel_names_no_queue() {
    let url = testkit::amqp4_url();
    let link = dial(&url).await;
    let queue = declare(&link, Headers::new()).await;
    link.delete_queue("").await.unwrap();
    assert_eq!(link.purge_queue("").await.unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(link.subscribe(of("")).await.unwrap_err().kind(), ErrorKind::NotFound);
    assert!(link.inspect_queue(&queue).await.unwrap().is_some());
    link.delete_queue(&queue).await.unwrap();
    link.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn vhost_limits_are_limit_reached_errors() {
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        let broker = own(version, "").await;
        let link = dial(&broker.url()).await;
        let first = declare(&link, Headers::new()).await;
        broker.ctl(&["set_vhost_limits", "-p", "/", r#"{"max-queues": 1}"#]).await;
        let another = |name: &str| QueueSpec {
            name: name.to_owned(),
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments: Headers::new(),
        };
        let error = link.declare_queue(&another("one too many")).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::LimitReached, "{error:?}");
        for part in ["one too many", "queue limit", "delete"] {
            assert!(error.to_string().contains(part), "{error}");
        }
        // An existing queue can still be redeclared.
        link.declare_queue(&another(&first)).await.unwrap();
        assert_eq!(*link.state().borrow(), LinkState::Open);

        let limited = async |limits: [&str; 4]| {
            broker.ctl(&limits).await;
            let error = AmqpTransport::new(&broker.url()).unwrap().dial(options()).await;
            let error = error.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::LimitReached, "{error:?}");
            assert!(error.to_string().contains("raise the limit"), "{error}");
            testkit::said_once(&error);
            let url = broker.url();
            // The limit is reported in preference to an unreachable node.
            let nodes = ["amqp://127.0.0.1:1", &*url];
            let nodes = AmqpTransport::at(nodes, Access::default()).unwrap();
            let error = nodes.dial(options()).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::LimitReached, "{error:?}");
        };
        limited(["set_vhost_limits", "-p", "/", r#"{"max-connections": 1}"#]).await;
        broker.ctl(&["clear_vhost_limits", "-p", "/"]).await;
        dial(&broker.url()).await.close().await;
        limited(["set_user_limits", "guest", r#"{"max-connections": 1}"#, "-q"]).await;
        assert_eq!(*link.state().borrow(), LinkState::Open);
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn node_connection_max_is_limit_reached() {
    let broker = own(BrokerVersion::V4, "connection_max = 1").await;
    let link = dial(&broker.url()).await;
    let error = AmqpTransport::new(&broker.url()).unwrap().dial(options()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LimitReached, "{error:?}");
    assert!(link.exchange_exists("amq.topic").await.unwrap());
    link.close().await;
}

mod soak {
    use super::*;

    /// Churns channels with consumers that are closed, cancelled midway or closed by the broker, and
    /// with requests that succeed, fail or are dropped.
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs RabbitMQ"]
    async fn channel_churn_leaks_no_channels() {
        const TURNS: usize = 5_000;
        for (_, url) in testkit::brokers() {
            let link = dial(&format!("{url}?channel_max=12")).await;
            let queue = declare(&link, Headers::new()).await;
            let steady = declare(&link, Headers::new()).await;
            let quiet = declare(&link, quorum()).await;
            let mut staying = subscribe(&link, &steady, 10).await;
            let missing = testkit::unique("missing");
            let one = async |turn: usize| match turn % 8 {
                0 => link.subscribe(of(&queue)).await.unwrap().close().await.unwrap(),
                1 => drop(link.subscribe(of(&queue)).await.unwrap()),
                2 => {
                    // The broker closes the channel for the first, and the client for the second.
                    let channel = link.subscribe(of(&queue)).await.unwrap();
                    assert!(channel.settler().ack(42));
                    drop(channel);
                }
                3 => drop(link.subscribe(of(&queue)).now_or_never()),
                4 => assert!(link.subscribe(of(&missing)).await.is_err()),
                5 => assert!(link.exchange_exists("amq.topic").await.unwrap()),
                6 => assert!(!link.exchange_exists(&missing).await.unwrap()),
                _ => drop(link.inspect_queue(&quiet).now_or_never()),
            };
            for turn in (0..TURNS).step_by(10) {
                // More concurrent operations than channels, of which at most 11 consume or publish.
                futures_util::future::join_all((turn..turn + 10).map(&one)).await;
                if turn % 500 == 0 {
                    let id = format!("m-{turn}");
                    verdict(send(&link, message("", &steady, &id))).await.unwrap();
                    let ConsumeEvent::Delivery(delivery) = next(&mut staying).await else {
                        panic!("ended")
                    };
                    assert_eq!(delivery.properties.message_id, Some(id.into()));
                    assert!(staying.settler().ack(delivery.tag));
                }
            }
            assert_eq!(*link.state().borrow(), LinkState::Open);
            // One channel publishes and one stays open. Cancelled operations may still hold theirs
            // briefly.
            let all = async {
                loop {
                    let subscribed = (0..10).map(|_| link.subscribe(of(&queue)));
                    // Await each round before the next. Otherwise cancelled requests would pile up in
                    // the wait queue.
                    let answered = futures_util::future::join_all(subscribed).await;
                    match answered.into_iter().collect::<Result<Vec<_>>>() {
                        Ok(all) => break all,
                        // The channels are in use, or still held by cancelled requests.
                        Err(error) => assert_eq!(error.kind(), ErrorKind::LimitReached, "{error}"),
                    }
                }
            };
            let all = tokio::time::timeout(BOUND, all).await.expect("all of them are there");
            refused(link.inspect_queue(&queue).await, "allows 12);");
            drop(all);
            for queue in [queue, steady, quiet] {
                link.delete_queue(&queue).await.unwrap();
            }
            link.close().await;
        }
    }
}
