//! Values that are rejected before they are written: names over 255 bytes, and arguments that
//! exceed a frame. RabbitMQ would close the connection.

use std::sync::Arc;

use super::{
    conformance,
    fixture::{
        DEADLINE, Fixture, binding, exchange, kind, message, publish, queue, subscription,
        with_arguments,
    },
};
use crate::{
    envelope::HeaderValue,
    error::{ErrorKind, Result},
    transport::{ExchangeType, LinkState, Outgoing, Properties, PublishFailure},
};

conformance! {
    names_over_255_bytes_are_rejected,
    properties_over_255_bytes_are_refused,
    arguments_over_frame_max_are_rejected,
}

/// A unique name of 255 bytes, with multi-byte characters.
fn longest() -> String {
    let name = testkit::unique("conformance");
    let missing = 255 - name.len();
    format!("{name}{}{}", "n".repeat(missing % 2), "ü".repeat(missing / 2))
}

fn too_long() -> String {
    "ü".repeat(128)
}

#[track_caller]
fn refused<T: std::fmt::Debug>(asked: Result<T>, what: &str) {
    let error = asked.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge, "{what}: {error}");
    assert!(error.to_string().contains("256 bytes"), "{what}: {error}");
    assert!(error.to_string().len() < 1_200, "{what}: {error}");
}

async fn names_over_255_bytes_are_rejected(fixture: Arc<Fixture>) {
    let link = &fixture.link;
    let own = fixture.queue().await;
    let events = fixture.exchange(ExchangeType::Topic).await;
    let long = too_long();
    refused(link.declare_queue(&queue(&long)).await, "declare queue");
    refused(link.inspect_queue(&long).await, "inspect queue");
    refused(link.delete_queue(&long).await, "delete queue");
    refused(link.purge_queue(&long).await, "purge queue");
    refused(link.subscribe(subscription(&long, 1)).await, "subscribe");
    let topic = |name: &str| exchange(name, ExchangeType::Topic);
    refused(link.declare_exchange(&topic(&long)).await, "declare exchange");
    refused(link.exchange_exists(&long).await, "look for exchange");
    refused(link.delete_exchange(&long).await, "delete exchange");
    for (queue, exchange, key) in
        [(&long, &events, &own), (&own, &long, &own), (&own, &events, &long)]
    {
        refused(link.bind(&binding(queue, exchange, key)).await, "bind");
        refused(link.unbind(&binding(queue, exchange, key)).await, "unbind");
    }
    let named = with_arguments(queue(&own), [(&*long, 1.into())]);
    refused(link.declare_queue(&named).await, "an argument's name");
    let inner = HeaderValue::Table([(long.clone(), 1.into())].into_iter().collect());
    let nested = with_arguments(queue(&own), [("note", HeaderValue::List(vec![inner]))]);
    refused(link.declare_queue(&nested).await, "an argument's name in a list");

    // One byte less is accepted, on the same connection.
    let longest = longest();
    // RabbitMQ 4 closes the connection if a missing object has a long non-ASCII name, which does
    // not fit its reply.
    let missing = testkit::unique(&"n".repeat(222));
    assert_eq!(missing.len(), 255);
    assert_eq!(link.inspect_queue(&missing).await.unwrap(), None);
    assert!(!link.exchange_exists(&missing).await.unwrap());
    link.declare_queue(&queue(&longest)).await.unwrap();
    link.declare_exchange(&topic(&longest)).await.unwrap();
    link.bind(&binding(&longest, &longest, &longest)).await.unwrap();
    fixture.publish(message(&longest, &longest, "1")).await.unwrap();
    fixture.until_ready(&longest, 1).await;
    link.subscribe(subscription(&longest, 1)).await.unwrap().close().await.unwrap();
    assert_eq!(*link.state().borrow(), LinkState::Open);
    link.unbind(&binding(&longest, &longest, &longest)).await.unwrap();
    fixture.until_ready(&longest, 1).await;
    assert_eq!(link.purge_queue(&longest).await.unwrap(), 1);
    link.delete_queue(&longest).await.unwrap();
    link.delete_exchange(&longest).await.unwrap();
}

async fn properties_over_255_bytes_are_refused(fixture: Arc<Fixture>) {
    type Set = fn(&mut Outgoing, String);
    let fields: [(&str, Set); 12] = [
        ("exchange", |message, text| message.exchange = text.into()),
        ("routing key", |message, text| message.routing_key = text.into()),
        ("message id", |message, text| message.properties.message_id = Some(text.into())),
        ("correlation id", |message, text| message.properties.correlation_id = Some(text)),
        ("content type", |message, text| message.properties.content_type = Some(text.into())),
        ("content encoding", |message, text| message.properties.content_encoding = Some(text)),
        ("type", |message, text| message.properties.message_type = Some(text)),
        ("reply-to", |message, text| message.properties.reply_to = Some(text)),
        ("expiration", |message, text| message.properties.expiration = Some(text)),
        ("user id", |message, text| message.properties.user_id = Some(text)),
        ("app id", |message, text| message.properties.app_id = Some(text)),
        ("cluster id", |message, text| message.properties.cluster_id = Some(text)),
    ];
    let own = fixture.queue().await;
    for (field, set) in fields {
        let mut long = message("", &own, "");
        set(&mut long, too_long());
        let verdict = tokio::time::timeout(DEADLINE, fixture.publish(long)).await.unwrap();
        let Err(PublishFailure::Refused(error)) = verdict else { panic!("{field}: {verdict:?}") };
        assert!(error.to_string().contains(field), "{field}: {error}");
        refused::<()>(Err(error), field);
    }
    let mut fits = message("", &own, "");
    fits.properties = Properties {
        message_id: Some(longest().into()),
        correlation_id: Some(longest()),
        content_type: Some(longest().into()),
        content_encoding: Some(longest()),
        message_type: Some(longest()),
        reply_to: Some(longest()),
        app_id: Some(longest()),
        cluster_id: Some(longest()),
        ..fits.properties
    };
    let sent = fits.properties.clone();
    publish(&fixture.link, fits).await.unwrap();
    assert_eq!(*fixture.drain(&own).await[0].properties, sent);
}

async fn arguments_over_frame_max_are_rejected(fixture: Arc<Fixture>) {
    let link = &fixture.link;
    let own = fixture.queue().await;
    let events = fixture.exchange(ExchangeType::Topic).await;
    // An argument that brokers ignore.
    let large = || ("note".to_owned(), HeaderValue::from("n".repeat(link.limits().frame_max)));
    let mut large_queue = queue(&fixture.queue_name());
    large_queue.arguments.extend([large()]);
    let mut large_exchange = exchange(&fixture.exchange_name(), ExchangeType::Topic);
    large_exchange.arguments.extend([large()]);
    let mut large_binding = binding(&own, &events, "key");
    large_binding.arguments.extend([large()]);
    let mut large_subscription = subscription(&own, 1);
    large_subscription.arguments.extend([large()]);
    for (what, kind) in [
        ("queue", kind(link.declare_queue(&large_queue).await)),
        ("exchange", kind(link.declare_exchange(&large_exchange).await)),
        ("binding", kind(link.bind(&large_binding).await)),
        ("binding", kind(link.unbind(&large_binding).await)),
        ("subscription", kind(link.subscribe(large_subscription).await)),
    ] {
        assert_eq!(kind, ErrorKind::TooLarge, "{what}");
    }
    assert_eq!(*link.state().borrow(), LinkState::Open);
    let most = link.limits().frame_max - 1_000;
    large_queue.arguments.insert("note".to_owned(), HeaderValue::from("n".repeat(most)));
    link.declare_queue(&large_queue).await.unwrap();
    assert_eq!(*link.state().borrow(), LinkState::Open);
}
