use std::{sync::Arc, time::Duration};

use super::{conformance, fixture::*};
use crate::{envelope::HeaderValue, error::ErrorKind};

conformance!(
    pending_dead_letter_takes_room_and_survives_purge_before_4_3,
    at_least_once_dead_letter_has_same_headers,
    at_least_once_strategy_requires_quorum_queue,
    drop_head_disables_at_least_once_dead_lettering,
);

const LIMIT: u64 = 3;

/// A quorum queue with at-least-once dead-lettering.
async fn keeping<const N: usize>(
    fixture: &Fixture,
    target: &str,
    others: [(&str, HeaderValue); N],
) -> String {
    let name = fixture.queue_name();
    let spec = with_arguments(
        queue(&name),
        [
            ("x-queue-type", "quorum".into()),
            ("x-dead-letter-strategy", "at-least-once".into()),
            ("x-dead-letter-exchange", "".into()),
            ("x-dead-letter-routing-key", target.into()),
            ("x-overflow", "reject-publish".into()),
            ("x-max-length", 3.into()),
        ],
    );
    fixture.link.declare_queue(&with_arguments(spec, others)).await.unwrap();
    name
}

/// How many messages a queue accepts before it rejects one.
async fn room(fixture: &Fixture, queue: &str) -> u64 {
    let mut taken = 0;
    while !is_rejected(&fixture.publish(message("", queue, "")).await) {
        taken += 1;
    }
    taken
}

async fn at_least_once_dead_letter_has_same_headers(fixture: Arc<Fixture>) {
    let target = fixture.queue().await;
    let queue = keeping(&fixture, &target, []).await;
    fixture.send(&queue, "rejected").await;
    fixture.reject_one(&queue).await;
    let letter = fixture.take(&target, 1).await.remove(0);
    let headers = &letter.properties.headers;
    assert_eq!(headers["x-first-death-reason"].as_str(), Some("rejected"));
    assert_eq!(headers["x-first-death-queue"].as_str(), Some(&*queue));
    assert_eq!(room(&fixture, &queue).await, LIMIT + 1, "it arrived, and takes no room");

    let queue = keeping(&fixture, &target, [("x-message-ttl", 100.into())]).await;
    fixture.send(&queue, "expired").await;
    let letter = fixture.take(&target, 1).await.remove(0);
    assert_eq!(letter.properties.headers["x-first-death-reason"].as_str(), Some("expired"));
}

async fn pending_dead_letter_takes_room_and_survives_purge_before_4_3(fixture: Arc<Fixture>) {
    let nowhere = testkit::unique("nowhere");
    // The dead letter cannot be delivered: its queue is missing or full.
    let full = fixture
        .queue_with([("x-max-length", 0.into()), ("x-overflow", "reject-publish".into())])
        .await;
    for target in [&nowhere, &full] {
        let queue = keeping(&fixture, target, []).await;
        fixture.send(&queue, "kept").await;
        fixture.reject_one(&queue).await;
        fixture.until_ready(&queue, 0).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(room(&fixture, &queue).await, LIMIT, "it takes room");
        assert_eq!(fixture.ready(&queue).await, LIMIT, "it is not among those that are ready");
        let purged = LIMIT + u64::from(fixture.is_4_3());
        assert_eq!(fixture.link.purge_queue(&queue).await.unwrap(), purged);
        testkit::eventually("there is room again", DEADLINE, async || {
            !is_rejected(&fixture.publish(message("", &queue, "")).await)
        })
        .await;
        assert_eq!(1 + room(&fixture, &queue).await, purged, "only what was purged makes room");
    }
}

async fn drop_head_disables_at_least_once_dead_lettering(fixture: Arc<Fixture>) {
    let nowhere = testkit::unique("nowhere");
    let queue = keeping(&fixture, &nowhere, [("x-overflow", "drop-head".into())]).await;
    fixture.send(&queue, "gone").await;
    fixture.reject_one(&queue).await;
    for number in 0..5 {
        fixture.send(&queue, &number.to_string()).await;
    }
    assert_eq!(bodies(&fixture.take(&queue, LIMIT).await), ["2", "3", "4"]);
}

async fn at_least_once_strategy_requires_quorum_queue(fixture: Arc<Fixture>) {
    let name = fixture.queue_name();
    let strategy = |how: HeaderValue| [("x-dead-letter-strategy", how)];
    let quorum = with_arguments(queue(&name), [("x-queue-type", "quorum".into())]);
    for senseless in [
        with_arguments(queue(&name), strategy("at-least-once".into())),
        with_arguments(queue(&name), strategy("at-most-once".into())),
        with_arguments(quorum.clone(), strategy("exactly-once".into())),
        with_arguments(quorum.clone(), strategy(1.into())),
    ] {
        assert_eq!(kind(fixture.link.declare_queue(&senseless).await), ErrorKind::Config);
    }
    let sensible = with_arguments(quorum, strategy("at-most-once".into()));
    fixture.link.declare_queue(&sensible).await.unwrap();
}
