use std::{assert_matches, sync::Arc};

use tokio::sync::{Semaphore, oneshot};

use super::{conformance, fixture::*};
use crate::{
    error::ErrorKind,
    transport::{ConfirmSender, ExchangeType, LinkState, Outgoing, Publish, PublishFailure},
};

conformance!(
    ended_link_fails_without_writing,
    non_publishing_link_fails_without_writing,
    abandoned_publish_releases_permit,
    non_mandatory_unroutable_publish_is_confirmed,
    refused_publish_does_not_affect_others,
    missing_exchange_fails_only_its_publish,
    publish_to_deleted_exchange_is_not_found,
    oversized_publish_is_rejected_before_write,
    messages_arrive_in_publish_order,
);

#[cfg(feature = "_all-tests")]
mod slow {
    use super::*;

    conformance!(
        returns_match_with_thousands_in_flight,
        quorum_returns_match_with_thousands_in_flight
    );

    // promise: RT-5
    async fn returns_match_with_thousands_in_flight(fixture: Arc<Fixture>) {
        let queue = fixture.queue().await;
        misattribute_none(&fixture, &queue).await;
    }

    // promise: RT-5
    async fn quorum_returns_match_with_thousands_in_flight(fixture: Arc<Fixture>) {
        let queue = fixture.queue_with([("x-queue-type", "quorum".into())]).await;
        misattribute_none(&fixture, &queue).await;
    }

    /// Every third message is unroutable. The ids are unique in the first run, repeated in the second
    /// and missing in the last.
    async fn misattribute_none(fixture: &Fixture, queue: &str) {
        let nowhere = testkit::unique("nowhere");
        for run in 0..20 {
            let mut in_flight = Vec::new();
            for number in 0..3_000 {
                let unroutable = number % 3 == 0;
                let mut sent = message("", if unroutable { &nowhere } else { queue }, "x");
                match run % 3 {
                    0 => {}
                    1 => sent.properties.message_id = Some(format!("id-{}", number % 7).into()),
                    _ => sent.properties.message_id = None,
                }
                in_flight.push((unroutable, hand_over(&fixture.link, sent)));
            }
            for (number, (unroutable, handed_over)) in in_flight.into_iter().enumerate() {
                let verdict = verdict(handed_over).await;
                assert_eq!(is_unroutable(&verdict), unroutable, "message {number} of run {run}");
            }
            assert_eq!(fixture.link.purge_queue(queue).await.unwrap(), 2_000, "run {run}");
        }
    }
}

async fn non_mandatory_unroutable_publish_is_confirmed(fixture: Arc<Fixture>) {
    let nowhere = Outgoing { mandatory: false, ..message("", &testkit::unique("nowhere"), "") };
    fixture.publish(nowhere).await.unwrap();
}

async fn messages_arrive_in_publish_order(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let sent: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
    let verdicts: Vec<_> =
        sent.iter().map(|body| hand_over(&fixture.link, message("", &queue, body))).collect();
    for handed_over in verdicts {
        verdict(handed_over).await.unwrap();
    }
    assert_eq!(bodies(&fixture.drain(&queue).await), sent);
}

async fn missing_exchange_fails_only_its_publish(fixture: Arc<Fixture>) {
    let missing = testkit::unique("missing");
    let error = refuse_among_neighbours(&fixture, message(&missing, "key", "")).await;
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert_eq!(error.exchange(), Some(missing.as_str()));
}

async fn refused_publish_does_not_affect_others(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    for expiration in ["soon", "-1", "1.5", "", "315360000001"] {
        let bad = with_expiration(message("", &queue, ""), expiration);
        let error = refuse_among_neighbours(&fixture, bad).await;
        assert_eq!(error.kind(), ErrorKind::Config, "{expiration:?}: {error}");
    }
    let bad = with_header(message("", &queue, ""), "CC", "not a list");
    let error = refuse_among_neighbours(&fixture, bad).await;
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");

    let mut foreign = message("", &queue, "");
    foreign.properties.user_id = Some("somebody-else".to_owned());
    let error = refuse_among_neighbours(&fixture, foreign).await;
    assert_eq!(error.kind(), ErrorKind::Refused);

    let name = fixture.exchange_name();
    let internal = exchange(&name, ExchangeType::Fanout);
    let internal = crate::transport::ExchangeSpec { internal: true, ..internal };
    fixture.link.declare_exchange(&internal).await.unwrap();
    let error = refuse_among_neighbours(&fixture, message(&name, "", "")).await;
    assert_eq!(error.kind(), ErrorKind::Refused);
    assert_eq!(fixture.ready(&queue).await, 0);
}

/// Publishes a message that must be refused between others that must be confirmed, each once.
async fn refuse_among_neighbours(fixture: &Fixture, bad: Outgoing) -> crate::Error {
    let queue = fixture.queue().await;
    let neighbours = |from: u32| (from..from + 200).map(|number| number.to_string());
    let send = |body: String| hand_over(&fixture.link, message("", &queue, &body));
    let before: Vec<_> = neighbours(0).map(send).collect();
    let bad = hand_over(&fixture.link, bad);
    let after: Vec<_> = neighbours(200).map(send).collect();

    for handed_over in before.into_iter().chain(after) {
        verdict(handed_over).await.unwrap();
    }
    let error = refusal(verdict(bad).await);
    let deliveries = fixture.drain(&queue).await;
    let mut numbers: Vec<u32> =
        bodies(&deliveries).into_iter().map(|body| body.parse().unwrap()).collect();
    numbers.sort_unstable();
    // If the broker closed the channel, resent messages may be duplicated.
    numbers.dedup();
    assert_eq!(numbers, (0..400).collect::<Vec<_>>());
    error
}

async fn publish_to_deleted_exchange_is_not_found(fixture: Arc<Fixture>) {
    let exchange = fixture.exchange(ExchangeType::Fanout).await;
    let queue = fixture.queue().await;
    fixture.bind(&queue, &exchange, "").await;
    fixture.publish(message(&exchange, "", "there")).await.unwrap();
    fixture.link.delete_exchange(&exchange).await.unwrap();
    let error = refusal(fixture.publish(message(&exchange, "", "gone")).await);
    assert_eq!(error.kind(), ErrorKind::NotFound);
    fixture.send(&queue, "goes on").await;
    assert_eq!(bodies(&fixture.drain(&queue).await), ["there", "goes on"]);
}

async fn ended_link_fails_without_writing(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let link = fixture.another_link().await;
    publish(&link, message("", &queue, "first")).await.unwrap();
    link.close().await;
    link.close().await;
    assert_matches!(*link.state().borrow(), LinkState::Ended(_));
    let verdict = publish(&link, message("", &queue, "second")).await;
    assert_matches!(verdict, Err(PublishFailure::Lost { written: false, .. }));
    assert_eq!(bodies(&fixture.drain(&queue).await), ["first"]);
    assert_eq!(kind(link.inspect_queue(&queue).await), ErrorKind::Lost);
    assert_eq!(kind(link.subscribe(subscription(&queue, 1)).await), ErrorKind::Lost);
}

async fn non_publishing_link_fails_without_writing(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let link = fixture.non_publishing_link().await;
    let verdict = publish(&link, message("", &queue, "")).await;
    assert_matches!(verdict, Err(PublishFailure::Lost { written: false, .. }));
    assert_eq!(link.inspect_queue(&queue).await.unwrap().unwrap().messages, 0);
    link.close().await;
}

async fn abandoned_publish_releases_permit(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let permits = Arc::new(Semaphore::new(50));
    for _ in 0..500 {
        let permit = permits.clone().acquire_owned();
        let permit = tokio::time::timeout(DEADLINE, permit).await.expect("a permit").unwrap();
        let (sender, _) = oneshot::channel();
        let answer = ConfirmSender { sender, permit: Some(permit) };
        fixture.link.publish(Publish::new(Arc::new(message("", &queue, "")), answer));
    }
    fixture.until_ready(&queue, 500).await;
    testkit::eventually("all permits are back", DEADLINE, async || {
        permits.available_permits() == 50
    })
    .await;
}

async fn oversized_publish_is_rejected_before_write(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let link = fixture.link_with_body_max(1_000).await;
    assert_eq!(link.limits().body_max, 1_000);
    let name = |length: usize| "n".repeat(length);
    let mut long_id = message("", &queue, "");
    long_id.properties.message_id = Some(name(256).into());
    let cases = [
        ("a body", message("", &queue, &name(1_001))),
        ("headers", with_header(message("", &queue, ""), "x", name(200_000))),
        ("a header's name", with_header(message("", &queue, ""), &name(256), 1)),
        ("a routing key", message("", &name(256), "")),
        ("an exchange", message(&name(256), "", "")),
        ("a message id", long_id),
    ];
    for (what, too_large) in cases {
        let error = refusal(publish(&link, too_large).await);
        assert_eq!(error.kind(), ErrorKind::TooLarge, "{what}");
    }

    let mut largest = with_header(message("", &queue, &name(1_000)), &name(255), name(100_000));
    largest.properties.message_id = Some(name(255).into());
    publish(&link, largest).await.unwrap();
    assert!(is_unroutable(&publish(&link, message("", &name(255), "")).await));
    assert_eq!(*link.state().borrow(), LinkState::Open);
    assert_eq!(fixture.drain(&queue).await.len(), 1);
    link.close().await;
}
