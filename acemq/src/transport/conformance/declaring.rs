use std::{assert_matches, sync::Arc};

use super::{conformance, fixture::*};
use crate::{
    envelope::HeaderValue,
    error::ErrorKind,
    transport::{ConsumeEnd, Declaration, ExchangeSpec, ExchangeType, QueueSpec},
};

conformance!(
    bind_names_missing_queue_or_exchange,
    declare_all_keeps_order_and_stops_at_first_failure,
    empty_queue_name_gets_server_generated_name,
    invalid_declaration_is_rejected,
    queue_redeclare_conflict_names_argument,
    queue_limit_mismatch_names_argument,
    exchange_redeclare_conflict_names_argument,
    reserved_amq_prefix_cannot_be_declared,
    queue_inspect_purge_and_delete,
    auto_delete_exchange_ends_with_last_binding,
    auto_delete_queue_ends_with_last_consumer,
    exclusive_queue_is_private_and_ends_with_link,
    identical_redeclare_is_idempotent,
);

async fn identical_redeclare_is_idempotent(fixture: Arc<Fixture>) {
    let arguments = [
        ("x-message-ttl", 600_000_i32.into()),
        ("x-dead-letter-exchange", "".into()),
        ("x-dead-letter-routing-key", "dead".into()),
    ];
    let queue = fixture.queue_with(arguments.clone()).await;
    fixture.send(&queue, "stays").await;
    fixture.until_ready(&queue, 1).await;
    let same = with_arguments(super::fixture::queue(&queue), arguments);
    let info = fixture.link.declare_queue(&same).await.unwrap();
    assert_eq!((info.name, info.messages, info.consumers), (queue, 1, 0));
    // Integers of another width are the same number.
    let wider = with_arguments(same, [("x-message-ttl", 600_000_i64.into())]);
    fixture.link.declare_queue(&wider).await.unwrap();

    let exchange = fixture.exchange(ExchangeType::Topic).await;
    let again = super::fixture::exchange(&exchange, ExchangeType::Topic);
    fixture.link.declare_exchange(&again).await.unwrap();
    assert!(fixture.link.exchange_exists(&exchange).await.unwrap());
    assert!(!fixture.link.exchange_exists(&testkit::unique("missing")).await.unwrap());
}

async fn queue_redeclare_conflict_names_argument(fixture: Arc<Fixture>) {
    let name = fixture.queue_name();
    let arguments = [("x-message-ttl", 600_000.into()), ("x-dead-letter-exchange", "here".into())];
    let declared = with_arguments(queue(&name), arguments);
    fixture.link.declare_queue(&declared).await.unwrap();
    // A consumer on the same link must be unaffected.
    let mut neighbour = fixture.consume(&name, 1).await;
    let in_flight: Vec<_> =
        (0..100).map(|_| hand_over(&fixture.link, message("", &name, "n"))).collect();

    let mut without_ttl = declared.clone();
    without_ttl.arguments.remove("x-message-ttl");
    let mut with_key = declared.clone();
    with_key.arguments.insert("x-dead-letter-routing-key".to_owned(), "key".into());
    let cases = [
        (
            with_arguments(declared.clone(), [("x-message-ttl", 1_000.into())]),
            ("x-message-ttl", "1000", "600000"),
        ),
        (
            with_arguments(declared.clone(), [("x-dead-letter-exchange", "there".into())]),
            ("x-dead-letter-exchange", "there", "here"),
        ),
        (without_ttl, ("x-message-ttl", "none", "600000")),
        (with_key, ("x-dead-letter-routing-key", "key", "none")),
        (QueueSpec { durable: false, ..declared.clone() }, ("durable", "false", "true")),
        (QueueSpec { auto_delete: true, ..declared.clone() }, ("auto_delete", "true", "false")),
    ];
    for (different, (argument, ours, theirs)) in cases {
        let error = fixture.link.declare_queue(&different).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
        assert_eq!(error.queue(), Some(name.as_str()));
        let conflict = error.conflict().unwrap();
        assert_eq!(
            (&*conflict.argument, &*conflict.declared, &*conflict.existing),
            (argument, ours, theirs)
        );
    }

    // RabbitMQ 3.x reports no type for the queue, and 4.x reports classic.
    let quorum = with_arguments(declared, [("x-queue-type", "quorum".into())]);
    let error = fixture.link.declare_queue(&quorum).await.unwrap_err();
    assert_eq!(error.conflict().unwrap().argument, "x-queue-type");

    for handed_over in in_flight {
        verdict(handed_over).await.unwrap();
    }
    for _ in 0..100 {
        let delivery = delivery(&mut neighbour).await;
        assert!(neighbour.settler().ack(delivery.tag));
    }
    neighbour.close().await.unwrap();
}

async fn exchange_redeclare_conflict_names_argument(fixture: Arc<Fixture>) {
    let name = fixture.exchange(ExchangeType::Topic).await;
    let declared = exchange(&name, ExchangeType::Topic);
    let cases = [
        (exchange(&name, ExchangeType::Direct), ("type", "direct", "topic")),
        (ExchangeSpec { durable: false, ..declared.clone() }, ("durable", "false", "true")),
        (ExchangeSpec { auto_delete: true, ..declared.clone() }, ("auto_delete", "true", "false")),
        (ExchangeSpec { internal: true, ..declared.clone() }, ("internal", "true", "false")),
    ];
    for (different, (argument, ours, theirs)) in cases {
        let error = fixture.link.declare_exchange(&different).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
        assert_eq!(error.exchange(), Some(name.as_str()));
        let conflict = error.conflict().unwrap();
        assert_eq!(
            (&*conflict.argument, &*conflict.declared, &*conflict.existing),
            (argument, ours, theirs)
        );
    }
    fixture.link.declare_exchange(&declared).await.unwrap();
}

async fn bind_names_missing_queue_or_exchange(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let exchange = fixture.exchange(ExchangeType::Topic).await;
    let missing = testkit::unique("missing");

    let error = fixture.link.bind(&binding(&queue, &missing, "#")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert_eq!(error.exchange(), Some(missing.as_str()));

    let error = fixture.link.bind(&binding(&missing, &exchange, "#")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert_eq!(error.queue(), Some(missing.as_str()));
}

async fn declare_all_keeps_order_and_stops_at_first_failure(fixture: Arc<Fixture>) {
    let link = &fixture.link;
    let refused_by_broker = QueueSpec { auto_delete: true, ..queue(&fixture.queue().await) };
    let refused_by_client = queue(&"q".repeat(256));
    for refused in [refused_by_broker, refused_by_client] {
        let orders = exchange(&fixture.exchange_name(), ExchangeType::Topic);
        let (before, after) = (queue(&fixture.queue_name()), queue(&fixture.queue_name()));
        let bound = binding(&before.name, &orders.name, "#");
        let all = [
            Declaration::Exchange(&orders),
            Declaration::Queue(&before),
            Declaration::Binding(&bound),
            Declaration::Queue(&refused),
            Declaration::Queue(&after),
        ];
        let failure = link.declare_all(&all).await.unwrap_err();
        assert_eq!(failure.position, 3);
        let alone = link.declare_queue(&refused).await.unwrap_err();
        assert_eq!(failure.error.to_string(), alone.to_string());
        assert_eq!((failure.error.kind(), failure.error.queue()), (alone.kind(), alone.queue()));
        fixture.publish(message(&orders.name, "placed", "routed")).await.unwrap();
        assert!(link.inspect_queue(&after.name).await.unwrap().is_none());

        link.declare_all(&all[4..]).await.unwrap();
        assert!(link.inspect_queue(&after.name).await.unwrap().is_some());
    }
    link.declare_all(&[]).await.unwrap();
}

async fn reserved_amq_prefix_cannot_be_declared(fixture: Arc<Fixture>) {
    let name = testkit::unique("amq.conformance");
    assert_eq!(kind(fixture.link.declare_queue(&queue(&name)).await), ErrorKind::Refused);
    let ours = exchange(&name, ExchangeType::Topic);
    assert_eq!(kind(fixture.link.declare_exchange(&ours).await), ErrorKind::Refused);
    let theirs = exchange("amq.topic", ExchangeType::Topic);
    fixture.link.declare_exchange(&theirs).await.unwrap();
}

async fn empty_queue_name_gets_server_generated_name(fixture: Arc<Fixture>) {
    let nameless = QueueSpec { exclusive: true, durable: false, ..queue("") };
    let one = fixture.link.declare_queue(&nameless).await.unwrap().name;
    let two = fixture.link.declare_queue(&nameless).await.unwrap().name;
    assert!(!one.is_empty() && !two.is_empty() && one != two);
    fixture.send(&one, "arrives").await;
    assert_eq!(bodies(&fixture.drain(&one).await), ["arrives"]);
}

async fn queue_inspect_purge_and_delete(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    for _ in 0..3 {
        fixture.send(&queue, "").await;
    }
    let mut channel = fixture.consume(&queue, 1).await;
    let held = delivery(&mut channel).await;
    fixture.until_ready(&queue, 2).await;
    let info = fixture.link.inspect_queue(&queue).await.unwrap().unwrap();
    assert_eq!((&info.name, info.messages, info.consumers), (&queue, 2, 1));

    assert_eq!(fixture.link.purge_queue(&queue).await.unwrap(), 2);
    channel.settler().nack(held.tag, true);
    assert!(delivery(&mut channel).await.redelivered, "what was delivered is not purged");
    channel.close().await.unwrap();

    fixture.link.delete_queue(&queue).await.unwrap();
    assert_eq!(fixture.link.inspect_queue(&queue).await.unwrap(), None);
    fixture.link.delete_queue(&queue).await.unwrap();
    assert_eq!(kind(fixture.link.purge_queue(&queue).await), ErrorKind::NotFound);
    fixture.link.delete_exchange(&testkit::unique("missing")).await.unwrap();
}

async fn exclusive_queue_is_private_and_ends_with_link(fixture: Arc<Fixture>) {
    let name = fixture.queue_name();
    let exclusive = QueueSpec { exclusive: true, durable: false, ..queue(&name) };
    let owner = fixture.another_link().await;
    owner.declare_queue(&exclusive).await.unwrap();
    owner.declare_queue(&exclusive).await.unwrap();

    let other = &fixture.link;
    assert_eq!(kind(other.declare_queue(&exclusive).await), ErrorKind::Refused);
    assert_eq!(kind(other.subscribe(subscription(&name, 1)).await), ErrorKind::Refused);
    assert_eq!(kind(other.inspect_queue(&name).await), ErrorKind::Refused);
    assert_eq!(kind(other.purge_queue(&name).await), ErrorKind::Refused);
    assert_eq!(kind(other.delete_queue(&name).await), ErrorKind::Refused);
    // Other connections may still publish to it.
    fixture.send(&name, "for you").await;
    let mut channel = consume(&owner, &name, 1).await;
    assert_eq!(delivery(&mut channel).await.body, "for you");

    owner.close().await;
    assert_matches!(end(&mut channel).await, ConsumeEnd::Lost(_));
    testkit::eventually("the queue is gone", DEADLINE, async || {
        matches!(fixture.link.inspect_queue(&name).await, Ok(None))
    })
    .await;
}

async fn auto_delete_queue_ends_with_last_consumer(fixture: Arc<Fixture>) {
    let name = fixture.queue_name();
    let passing = QueueSpec { auto_delete: true, ..queue(&name) };
    fixture.link.declare_queue(&passing).await.unwrap();
    let first = fixture.consume(&name, 1).await;
    let mut second = fixture.consume(&name, 1).await;
    first.close().await.unwrap();
    assert!(fixture.link.inspect_queue(&name).await.unwrap().is_some());
    second.cancel().await.unwrap();
    testkit::eventually("the queue is gone", DEADLINE, async || {
        fixture.link.inspect_queue(&name).await.unwrap().is_none()
    })
    .await;
    assert_eq!(end(&mut second).await, ConsumeEnd::Cancelled);
}

async fn auto_delete_exchange_ends_with_last_binding(fixture: Arc<Fixture>) {
    let name = fixture.exchange_name();
    let passing = ExchangeSpec { auto_delete: true, ..exchange(&name, ExchangeType::Topic) };
    fixture.link.declare_exchange(&passing).await.unwrap();
    assert!(fixture.link.exchange_exists(&name).await.unwrap(), "it has had no binding yet");
    let queue = fixture.queue().await;
    fixture.bind(&queue, &name, "a").await;
    fixture.bind(&queue, &name, "b").await;
    fixture.link.unbind(&binding(&queue, &name, "a")).await.unwrap();
    assert!(fixture.link.exchange_exists(&name).await.unwrap());
    fixture.link.delete_queue(&queue).await.unwrap();
    assert!(!fixture.link.exchange_exists(&name).await.unwrap());
}

async fn invalid_declaration_is_rejected(fixture: Arc<Fixture>) {
    let quorum = |name: &str| with_arguments(queue(name), [("x-queue-type", "quorum".into())]);
    let name = fixture.queue_name();
    let cases = [
        with_arguments(queue(&name), [("x-message-ttl", (-1).into())]),
        with_arguments(queue(&name), [("x-message-ttl", "1000".into())]),
        with_arguments(queue(&name), [("x-message-ttl", 315_360_000_001_i64.into())]),
        with_arguments(queue(&name), [("x-expires", 0.into())]),
        with_arguments(queue(&name), [("x-expires", (-1).into())]),
        with_arguments(queue(&name), [("x-expires", 315_360_000_001_i64.into())]),
        with_arguments(queue(&name), [("x-max-length", (-1).into())]),
        with_arguments(queue(&name), [("x-max-length", "3".into())]),
        with_arguments(queue(&name), [("x-max-length-bytes", (-1).into())]),
        with_arguments(queue(&name), [("x-overflow", "drop-tail".into())]),
        with_arguments(queue(&name), [("x-overflow", 1.into())]),
        with_arguments(queue(&name), [("x-single-active-consumer", 1.into())]),
        with_arguments(queue(&name), [("x-delivery-limit", 5.into())]),
        with_arguments(queue(&name), [("x-dead-letter-exchange", 1.into())]),
        with_arguments(queue(&name), [("x-dead-letter-routing-key", "no exchange".into())]),
        QueueSpec { exclusive: true, ..quorum(&name) },
    ];
    for senseless in cases {
        let error = fixture.link.declare_queue(&senseless).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{senseless:?}: {error}");
    }
    // Unless it permits transient queues, RabbitMQ 4.3 closes the connection before it checks the type.
    let transient = QueueSpec { durable: false, ..quorum(&name) };
    match kind(fixture.another_link().await.declare_queue(&transient).await) {
        ErrorKind::Unsupported => assert!(fixture.is_4_3()),
        refusal => assert_eq!(refusal, ErrorKind::Config),
    }
    let long = "n".repeat(256);
    assert_eq!(kind(fixture.link.declare_queue(&queue(&long)).await), ErrorKind::TooLarge);
    let long = exchange(&long, ExchangeType::Topic);
    assert_eq!(kind(fixture.link.declare_exchange(&long).await), ErrorKind::TooLarge);
    let default = exchange("", ExchangeType::Direct);
    assert_eq!(kind(fixture.link.declare_exchange(&default).await), ErrorKind::Refused);
    fixture.link.declare_queue(&queue(&name)).await.unwrap();
    let default = binding(&name, "", &name);
    assert_eq!(kind(fixture.link.bind(&default).await), ErrorKind::Refused);
}

async fn queue_limit_mismatch_names_argument(fixture: Arc<Fixture>) {
    let text = |text: &str| HeaderValue::from(text);
    let of_both: [(&str, HeaderValue, HeaderValue); 5] = [
        ("x-expires", 600_000.into(), 700_000.into()),
        ("x-max-length", 5.into(), 6.into()),
        ("x-max-length-bytes", 5.into(), 6.into()),
        ("x-overflow", text("drop-head"), text("reject-publish")),
        ("x-single-active-consumer", true.into(), false.into()),
    ];
    let of_quorum = [
        ("x-delivery-limit", 5.into(), 6.into()),
        ("x-dead-letter-strategy", text("at-most-once"), text("at-least-once")),
    ];
    let both = of_both.iter().flat_map(|limit| QUEUE_TYPES.map(|queue_type| (queue_type, limit)));
    let quorum = of_quorum.iter().map(|limit| ("quorum", limit));
    for (queue_type, (argument, value, another)) in both.chain(quorum) {
        let kind = [("x-queue-type", queue_type.into())];
        let with = fixture.queue_name();
        let without = fixture.queue_with(kind.clone()).await;
        let spec = |name: &str| with_arguments(queue(name), kind.clone());
        let limited = |name: &str, value: &HeaderValue| {
            with_arguments(spec(name), [(argument, value.clone())])
        };
        fixture.link.declare_queue(&limited(&with, value)).await.unwrap();
        fixture.link.declare_queue(&limited(&with, value)).await.unwrap();
        for different in [limited(&with, another), spec(&with), limited(&without, value)] {
            let error = fixture.link.declare_queue(&different).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
            let conflict = error.conflict().unwrap();
            assert_eq!(conflict.argument, *argument);
            let has_no = |value: &str| value == "none";
            assert_eq!(has_no(&conflict.declared), different == spec(&with), "{error}");
            assert_eq!(
                has_no(&conflict.existing),
                different == limited(&without, value),
                "{error}"
            );
        }
    }
}
