use super::{
    peer::{BIND, BIND_OK, DECLARE, Peer, close, method},
    *,
};
use crate::{
    envelope::HeaderValue,
    error::{Error, ErrorKind},
    transport::{BindTarget, BindingSpec, Declaration, ExchangeSpec, ExchangeType, LinkState},
};

fn spec(name: &str) -> QueueSpec {
    QueueSpec {
        name: name.to_owned(),
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments: Headers::new(),
    }
}

fn ttl(milliseconds: i32) -> Headers {
    Headers::from([("x-message-ttl".to_owned(), HeaderValue::I32(milliseconds))])
}

/// The conflict that the error reports.
fn conflict(error: &Error) -> (&str, &str, &str) {
    assert_eq!(error.kind(), ErrorKind::Conflict, "{error:?}");
    let conflict = error.conflict().unwrap();
    (&conflict.argument, &conflict.declared, &conflict.existing)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn queue_conflict_names_differing_property() {
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        let name = declare(&link, ttl(10_000)).await;
        let exists = QueueSpec { arguments: ttl(10_000), ..spec(&name) };
        link.declare_queue(&exists).await.unwrap();

        let other = QueueSpec { arguments: ttl(20_000), ..spec(&name) };
        let error = link.declare_queue(&other).await.unwrap_err();
        assert_eq!(conflict(&error), ("x-message-ttl", "20000", "10000"));
        assert_eq!(error.queue(), Some(&*name));

        let error = link.declare_queue(&spec(&name)).await.unwrap_err();
        assert_eq!(conflict(&error), ("x-message-ttl", "none", "10000"));

        let other = QueueSpec { durable: false, ..exists.clone() };
        let error = link.declare_queue(&other).await.unwrap_err();
        assert_eq!(conflict(&error), ("durable", "false", "true"));

        let mut other = exists.clone();
        other.arguments.extend(quorum());
        let error = link.declare_queue(&other).await.unwrap_err();
        let (argument, declared, existing) = conflict(&error);
        assert_eq!((argument, declared), ("x-queue-type", "quorum"));
        // RabbitMQ 4 records a type for a queue that was declared without one.
        assert!(["none", "classic"].contains(&existing), "{existing}");
        link.delete_queue(&name).await.unwrap();
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn exchange_type_mismatch_is_conflict() {
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        let exchange = ExchangeSpec {
            name: testkit::unique("exchange"),
            kind: ExchangeType::Direct,
            durable: true,
            auto_delete: false,
            internal: false,
            arguments: Headers::new(),
        };
        link.declare_exchange(&exchange).await.unwrap();
        let other = ExchangeSpec { kind: ExchangeType::Topic, ..exchange.clone() };
        let error = link.declare_exchange(&other).await.unwrap_err();
        assert_eq!(conflict(&error), ("type", "topic", "direct"));
        assert!(link.exchange_exists(&exchange.name).await.unwrap());
        for _ in 0..2 {
            link.delete_exchange(&exchange.name).await.unwrap();
            assert!(!link.exchange_exists(&exchange.name).await.unwrap());
        }
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn missing_queue_is_not_found_but_deletable() {
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        let missing = testkit::unique("missing");
        assert_eq!(link.inspect_queue(&missing).await.unwrap(), None);
        link.delete_queue(&missing).await.unwrap();
        let error = link.purge_queue(&missing).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
        let subscription = Subscription {
            queue: missing.clone(),
            prefetch: 1,
            exclusive: false,
            arguments: Headers::new(),
        };
        let error = link.subscribe(subscription).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
        let queue = declare(&link, Headers::new()).await;
        let mut binding = BindingSpec {
            target: BindTarget::Queue(queue.clone()),
            exchange: missing.clone(),
            routing_key: "key".to_owned(),
            arguments: Headers::new(),
        };
        let error = link.bind(&binding).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
        assert!(error.to_string().contains(&missing), "{error}");
        binding.exchange = "amq.direct".to_owned();
        link.bind(&binding).await.unwrap();
        link.unbind(&binding).await.unwrap();
        link.delete_queue(&queue).await.unwrap();
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn foreign_exclusive_queue_is_refused() {
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        let other = dial(&url).await;
        let exclusive = QueueSpec { exclusive: true, durable: false, ..spec("") };
        let queue = link.declare_queue(&exclusive).await.unwrap();
        assert!(!queue.name.is_empty());
        let again = QueueSpec { name: queue.name.clone(), ..exclusive };
        let error = other.declare_queue(&again).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Refused, "{error:?}");
        let error = other.declare_queue(&spec("amq.mine")).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Refused, "{error:?}");
        link.close().await;
        other.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn failed_declare_does_not_affect_in_flight_sends() {
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        let queue = declare(&link, ttl(10_000)).await;
        let verdicts: Vec<_> = (0..50)
            .map(|number| send(&link, message("", &queue, &format!("m-{number}"))))
            .collect();
        let other = QueueSpec { arguments: ttl(20_000), ..spec(&queue) };
        assert!(link.declare_queue(&other).await.is_err());
        for pending in verdicts {
            verdict(pending).await.unwrap();
        }
        link.delete_queue(&queue).await.unwrap();
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn oversized_queue_name_is_rejected_locally() {
    let url = testkit::amqp_url();
    let link = dial(&url).await;
    let long = "x".repeat(256);
    let error = link.declare_queue(&spec(&long)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge);
    assert!(error.to_string().contains("256"), "{error}");
    assert_eq!(link.inspect_queue(&long).await.unwrap_err().kind(), ErrorKind::TooLarge);
    link.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn cancelled_requests_leak_no_channels() {
    let url = testkit::amqp_url();
    // Room for the publishing channel and three more.
    let link = dial(&format!("{url}?channel_max=4")).await;
    for _ in 0..50 {
        let question = link.exchange_exists("amq.topic");
        let _ = tokio::time::timeout(Duration::from_micros(200), question).await;
    }
    testkit::eventually("three channels are free again", BOUND, async || {
        let ask = || link.exchange_exists("amq.topic");
        let (one, two, three) = tokio::join!(ask(), ask(), ask());
        one.is_ok() && two.is_ok() && three.is_ok()
    })
    .await;
    link.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn not_found_does_not_leak_to_reused_channel() {
    let url = testkit::amqp_url();
    // So few channel numbers that they are reused constantly.
    let link = dial(&format!("{url}?channel_max=20")).await;
    for _ in 0..100 {
        assert!(!link.exchange_exists("amq.nothing").await.unwrap());
        assert!(link.exchange_exists("amq.topic").await.unwrap());
    }
    assert_eq!(*link.state().borrow(), LinkState::Open);
    link.close().await;
}

#[tokio::test]
async fn declarations_are_sent_by_the_thousand_and_an_error_keeps_its_position() {
    let (link, mut peer) = Peer::dialled(false).await;
    let binding = |key: u32| {
        BindingSpec::new(BindTarget::Queue("orders".to_owned()), "events", &key.to_string())
    };
    let bindings = Vec::from_iter((0..4_200).map(binding));
    let declarations = Vec::from_iter(bindings.iter().map(Declaration::Binding));
    let broker = async {
        for accepted in [1_000, 7] {
            let mut channel = 0;
            for _ in 0..1_000 {
                channel = peer.hear(BIND).await.channel;
            }
            // A further binding would arrive before this request.
            let (exists, _) =
                tokio::join!(link.exchange_exists("events"), peer.answer(DECLARE, &[]));
            assert!(exists.unwrap());
            peer.say(&method(channel, BIND_OK, &[]).repeat(accepted)).await;
            if accepted < 1_000 {
                peer.say(&close(channel, 403, "ACCESS_REFUSED")).await;
            }
        }
    };
    let (declared, ()) = tokio::join!(link.declare_all(&declarations), broker);
    let failure = declared.unwrap_err();
    assert_eq!((failure.position, failure.error.kind()), (1_007, ErrorKind::Refused));
    assert!(failure.error.to_string().contains("\"1007\""), "{}", failure.error);
}
