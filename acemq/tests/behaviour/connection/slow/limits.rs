//! Broker and protocol limits on channels, names and frames.

use std::{sync::Arc, time::Duration};

use acemq::{
    Client, ErrorKind, Exchange, HandlerError, HeaderValue, Headers, Message, Queue, Result,
    RetryPolicy, Topology, connection::ConnectionState, consume::ConsumerState,
    health::HealthStatus, pipeline::Pipeline,
};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, Proxy, VirtualHost};
use tokio::sync::Mutex;

use crate::{
    consumer::fixture::{Fixture, next, recorder},
    on_every_broker, on_every_rabbitmq,
};

async fn accept(_: Message<String>) -> std::result::Result<(), HandlerError> {
    Ok(())
}

/// A unique name of this many bytes, in two-byte characters.
fn name_of(bytes: usize) -> String {
    let name = testkit::unique("n");
    let missing = bytes - name.len();
    format!("{name}{}{}", "n".repeat(missing % 2), "ü".repeat(missing / 2))
}

#[track_caller]
fn refused<T>(what: &str, asked: Result<T>) -> String {
    let Err(error) = asked else { panic!("{what} was not refused") };
    assert_eq!(error.kind(), ErrorKind::TooLarge, "{what}: {error}");
    assert!(!error.is_transient());
    assert!(error.to_string().contains("at most 255"), "{what}: {error}");
    error.to_string()
}

/// Asserts that neither connection has reconnected.
fn never_lost(mq: &Client) {
    for states in [mq.publishing(), mq.consuming()] {
        assert_eq!(states.current(), ConnectionState::Connected);
    }
}

on_every_broker! {
    async fn name_over_255_bytes_is_rejected_before_write(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (mq, own, long) = (&fixture.mq, &*fixture.queue, name_of(256));
        let events = broker.exchange("events");
        mq.declare(&Exchange::topic(&*events).into()).await.unwrap();
        refused("declare queue", mq.declare_queue(&Queue::new(&*long)).await);
        refused("declare exchange", mq.declare(&Exchange::topic(&*long).into()).await);
        for (queue, exchange, key) in [(&*long, &*events, "key"), (own, &long, "key"), (own, &events, &long)] {
            refused("bind", mq.declare(&Topology::new().bind(queue, exchange, key)).await);
            refused("unbind", mq.unbind(queue, exchange, key).await);
        }
        refused("plan", mq.plan(&Queue::new(&*long).into()).await);
        refused("inspect", mq.inspect_queue(&long).await);
        refused("look for", mq.exchange_exists(&long).await);
        refused("delete queue", mq.delete_queue(&long).await);
        refused("delete exchange", mq.delete_exchange(&long).await);
        refused("purge", mq.purge_queue(&long).await);
        refused("consume", mq.consumer::<String>(&*long).start(accept).await);
        refused("consume", mq.consumer::<String>(&*long).start(accept).group(2).await);
        refused("peek", mq.peek(&*long).messages().await);

        let to = |exchange: &str, key: &str| mq.publisher::<String>(exchange, key);
        let text = "o-1".to_owned();
        refused("exchange", to(&long, "key").send(&text).await);
        refused("routing key", to(&events, &long).send(&text).await);
        refused("id", mq.send_to_queue(own, "o-1").id(&*long).await);
        refused("a header's name", mq.send_to_queue(own, "o-1").header(&*long, 1).await);
        let table = HeaderValue::Table(Headers::from([(long.clone(), 1.into())]));
        refused("a name in a table", mq.send_to_queue(own, "o-1").header("tables", table).await);

        fixture.send("o-2").await;
        fixture.eventually_ready(own, 1).await;
        never_lost(mq);
        mq.close().await.unwrap();
    }

    async fn derived_name_over_255_bytes_is_rejected(broker: Broker) {
        let mq = broker.client().await;
        // A valid name that leaves no room for the dead-letter suffixes.
        for (bytes, made) in [(255, ".dlq"), (252, ".dlq"), (249, ".parked")] {
            let name = name_of(bytes);
            let of_it = format!("{name}{made}");
            let with = refused("dead letters", mq.declare_queue(&Queue::new(&*name).dead_letters()).await);
            assert!(with.contains(&of_it), "{with}");
            let whole = Topology::from(Exchange::topic("n")).queue(Queue::new(&*name).dead_letters());
            refused("a topology", mq.declare(&whole).await);
            refused("a topology", whole.check());
            mq.declare_queue(&Queue::new(&*name)).await.unwrap();
            broker.leaves(&*name);
            for declares in [true, false] {
                let consumer = mq.consumer::<String>(&*name).declare(declares);
                let error = refused("consume", consumer.start(accept).await);
                assert!(error.contains(&of_it), "{error}");
            }
            mq.delete_queue(&name).await.unwrap();
        }
        assert!(!mq.exchange_exists("n").await.unwrap());

        let name = name_of(247);
        mq.declare_queue(&Queue::new(&*name)).await.unwrap();
        broker.leaves(&*name);
        let retries = RetryPolicy::fixed(3, Duration::from_secs(60));
        let consumer = mq.consumer::<String>(&*name).retry(retries.clone());
        let error = refused("waiting queues", consumer.start(accept).await);
        assert!(error.contains(&format!("{name}.retry.1m")), "{error}");
        let declared = mq.declare_queue(&Queue::new(name_of(247)).retries(retries)).await;
        refused("waiting queues", declared);
        for made in [".dlq", ".parked"] {
            broker.leaves(format!("{name}{made}"));
        }
        mq.consumer::<String>(&*name).start(accept).await.unwrap().close().await.unwrap();

        let error = refused("partitions", mq.partitions(name_of(245), 16).await.map(drop));
        assert!(error.contains(".p15.parked"), "{error}");
        let line = testkit::unique(&"l".repeat(212));
        let builder = Pipeline::<String>::builder(&mq, &*line).last("price", accept);
        let error = refused("a pipeline's step", builder.start().await.map(drop));
        assert!(error.contains(".price.parked"), "{error}");
        assert!(!mq.exchange_exists(&line).await.unwrap());
        never_lost(&mq);
        mq.close().await.unwrap();
    }

    async fn oversized_arguments_fail_without_connection_loss(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let large = "n".repeat(200_000);
        let name = broker.name("large");
        let asked = [
            fixture.mq.declare_queue(&Queue::new(&*name).argument("note", &*large)).await.map(drop),
            fixture.mq.declare(&Exchange::topic(&*name).argument("note", &*large).into()).await,
        ];
        for asked in asked {
            let error = asked.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::TooLarge, "{error}");
            assert!(error.to_string().contains("a frame holds"), "{error}");
        }
        fixture.send("o-1").await;
        never_lost(&fixture.mq);
        fixture.mq.close().await.unwrap();
    }
}

on_every_rabbitmq! {
    async fn consumers_beyond_channel_max_hit_limit(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let mq = acemq::connect(format!("{}?channel_max=4", broker.url)).await.unwrap();
        let (record, mut seen) = recorder::<String>();
        let mut consumers = Vec::new();
        for _ in 0..4 {
            let builder = mq.consumer::<String>(&*fixture.queue).prefetch(1);
            consumers.push(builder.start(record.clone()).await.unwrap());
        }
        let start = async || mq.consumer::<String>(&*fixture.queue).start(record.clone()).await;
        for error in [
            start().await.unwrap_err(),
            mq.declare_queue(&Queue::new("never")).await.unwrap_err(),
            mq.inspect_queue(&fixture.queue).await.unwrap_err(),
        ] {
            assert_eq!(error.kind(), ErrorKind::LimitReached, "{error}");
            assert!(error.to_string().contains("channel_max allows 4"), "{error}");
        }
        // The probe borrows a consumer's channel.
        let health = mq.health().await;
        assert_eq!(health.status, HealthStatus::Up, "{health}");
        assert!(!health.to_string().contains("probe skipped"), "{health}");
        // Publishing has separate channels, and existing consumers continue.
        let events = broker.exchange("events");
        fixture.mq.declare(&Exchange::topic(&*events).into()).await.unwrap();
        fixture.mq.declare(&Topology::new().bind(&*fixture.queue, &*events, "#")).await.unwrap();
        let publisher = mq.publisher::<String>(&*events, "order.placed");
        for number in 0..20 {
            publisher.send(&number.to_string()).await.unwrap();
        }
        for _ in 0..20 {
            next(&mut seen).await;
        }
        consumers.pop().unwrap().close().await.unwrap();
        consumers.push(start().await.unwrap());
        consumers.pop().unwrap().close().await.unwrap();
        assert!(mq.inspect_queue(&fixture.queue).await.unwrap().is_some());
        never_lost(&mq);
        mq.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn consumer_recovery_waits_for_free_channel(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let mq = acemq::connect(format!("{}?channel_max=2", broker.url)).await.unwrap();
        let lost = broker.name("lost");
        fixture.mq.declare_queue(&Queue::new(&*lost)).await.unwrap();
        let (record, mut seen) = recorder::<String>();
        let consumer = mq.consumer::<String>(&*lost).start(record).await.unwrap();
        let other = mq.consumer::<String>(&*fixture.queue).start(accept).await.unwrap();
        // Takes the channel that is free once the broker has cancelled the first consumer.
        fixture.mq.delete_queue(&lost).await.unwrap();
        let third = Mutex::new(None);
        testkit::eventually("another consumer has its channel", Duration::from_secs(30), async || {
            *third.lock().await = mq.consumer::<String>(&*fixture.queue).start(accept).await.ok();
            third.lock().await.is_some()
        })
        .await;
        fixture.mq.declare_queue(&Queue::new(&*lost).dead_letters()).await.unwrap();
        let mut states = consumer.states();
        let waits = states.wait_for(|state| {
            matches!(state, ConsumerState::Recovering { reason, .. }
                if reason.contains("channel_max allows 2"))
        });
        tokio::time::timeout(Duration::from_secs(60), waits).await.unwrap().unwrap();
        other.close().await.unwrap();
        fixture.mq.send_to_queue(&lost, "o-1").await.unwrap();
        assert_eq!(next(&mut seen).await.payload(), "o-1");
        mq.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}

/// Sends large bodies and maximal headers with this frame size.
async fn frames_of(url: &str, size: usize) {
    let mq = acemq::connect(url).await.unwrap();
    let queue = testkit::unique("frames");
    mq.declare_queue(&Queue::new(&*queue).dead_letters()).await.unwrap();
    let bodies: Vec<String> =
        [0, 1, size - 9, size - 8, size - 7, 3 * size, 1_000_000].map(|n| "b".repeat(n)).into();
    let publisher = mq.publisher::<String>("", &*queue);
    publisher.send_all(&bodies).await.unwrap();
    let (record, mut seen) = recorder::<String>();
    let failing = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let consumer = {
        let failing = Arc::clone(&failing);
        let handler = move |message| {
            let fails = failing.load(std::sync::atomic::Ordering::SeqCst);
            let recorded = record(message);
            async move {
                recorded.await?;
                if fails {
                    Err(HandlerError::from(acemq::fatal("r".repeat(2 * size))))
                } else {
                    Ok(())
                }
            }
        };
        mq.consumer::<String>(&*queue).start(handler).await.unwrap()
    };
    for body in &bodies {
        assert_eq!(next(&mut seen).await.payload(), body);
    }
    failing.store(true, std::sync::atomic::Ordering::SeqCst);
    let header = |bytes: usize| mq.send_to_queue(&queue, "o-1").header("note", "h".repeat(bytes));
    let error = header(size).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge, "{error}");
    // Leaves room for the envelope's headers.
    header(size - 1_000).await.unwrap();
    assert_eq!(next(&mut seen).await.header("note").unwrap().as_str().unwrap().len(), size - 1_000);
    testkit::eventually(
        "it is set aside with as much of the reason as fits",
        Duration::from_secs(30),
        async || consumer.counters().rejected + consumer.counters().dead_lettered == 1,
    )
    .await;
    let (record, mut dead) = recorder::<String>();
    let reader = mq.consumer::<String>(format!("{queue}.dlq")).declare(false);
    let reader = reader.start(record).await.unwrap();
    let reason = next(&mut dead).await.envelope().error().unwrap().to_owned();
    assert!(reason.starts_with("the handler rejected it: rrr") && reason.len() > 100, "{reason}");
    reader.close().await.unwrap();
    let large = Queue::new("large").argument("note", "n".repeat(size));
    let error = mq.declare_queue(&large).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge, "{error}");
    never_lost(&mq);
    consumer.close().await.unwrap();
    for queue in [&*queue, &format!("{queue}.dlq"), &format!("{queue}.parked")] {
        mq.delete_queue(queue).await.unwrap();
    }
    mq.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn minimum_frame_max_carries_messages() {
    for (name, url) in testkit::brokers() {
        // Current RabbitMQ 4 rejects frames below 8,192 bytes.
        let smallest = if name == "rabbitmq3" { 4_096 } else { 8_192 };
        frames_of(&format!("{url}?frame_max={smallest}"), smallest).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn broker_frame_max_is_respected() {
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        let own = async |size: usize| {
            let config = format!("frame_max = {size}");
            OwnBroker::start_with(BrokerOptions { version, config, ..BrokerOptions::default() })
                .await
        };
        let broker = own(8_192).await;
        frames_of(&broker.url(), 8_192).await;
        // The lower of the client's and the broker's limit applies.
        frames_of(&format!("{}?frame_max=100000", broker.url()), 8_192).await;
        drop(broker);
        if version == BrokerVersion::V4 {
            continue; // 8,192 is its minimum
        }
        // A smaller frame size has to be set in the URL.
        let broker = own(4_096).await;
        frames_of(&format!("{}?frame_max=4096", broker.url()), 4_096).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn exclusive_queue_over_limit_spares_other_consumers() {
    let soon = Duration::from_secs(60);
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        let broker = VirtualHost::create(version).await;
        let mut proxy = Proxy::in_front_of(&broker.url()).await;
        let mq = acemq::connect(proxy.url_for(&broker.url())).await.unwrap();
        mq.declare_queue(&Queue::new("orders")).await.unwrap();
        let own = mq.declare_queue(&Queue::new("").exclusive()).await.unwrap().name;
        let (record, mut seen) = recorder::<String>();
        let start = async |queue: &str| {
            let builder = mq.consumer::<String>(queue).declare(false);
            builder.start(record.clone()).await.unwrap()
        };
        let (_orders, exclusive) = (start("orders").await, start(&own).await);

        broker.ctl(&["set_vhost_limits", r#"{"max-queues": 1}"#]).await;
        let mut states = exclusive.states();
        proxy.cut().await;
        mq.consuming().wait_for(|state| *state != ConnectionState::Connected).await;
        proxy.restore().await;
        let refused = |state: &ConsumerState| matches!(state, ConsumerState::Recovering { reason, .. } if reason.contains("limit"));
        tokio::time::timeout(soon, states.wait_for(refused)).await.unwrap().unwrap();
        assert_eq!(mq.consuming().current(), ConnectionState::Connected);
        mq.send_to_queue("orders", "o-1").await.unwrap();
        assert_eq!(next(&mut seen).await.payload(), "o-1");

        broker.ctl(&["clear_vhost_limits"]).await;
        let receives = states.wait_for(|state| *state == ConsumerState::Receiving);
        tokio::time::timeout(soon, receives).await.unwrap().unwrap();
        mq.send_to_queue(&own, "o-2").await.unwrap();
        assert_eq!(next(&mut seen).await.payload(), "o-2");
        mq.close().await.unwrap();
    }
}
