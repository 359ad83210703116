use std::{sync::Arc, time::Duration};

use tokio::time::timeout;

use super::{conformance, fixture::*};
use crate::envelope::HeaderValue;

conformance!(
    nack_counts_as_delivery_before_4_3,
    zero_delivery_limit_allows_one_delivery,
    negative_delivery_limit_is_unlimited_from_v4,
    quorum_queue_dead_letters_at_delivery_limit,
    default_delivery_limit_is_twenty_from_v4,
    requeue_position_depends_on_delivery_limit,
);

/// Long enough for a redelivery.
const MOMENT: Duration = Duration::from_secs(1);

/// A quorum queue with this delivery limit.
async fn limited(fixture: &Fixture, limit: Option<i32>) -> String {
    let name = fixture.queue_name();
    let mut spec = with_arguments(queue(&name), [("x-queue-type", "quorum".into())]);
    if let Some(limit) = limit {
        spec = with_arguments(spec, [("x-delivery-limit", limit.into())]);
    }
    fixture.link.declare_queue(&spec).await.unwrap();
    name
}

/// The setting that disables the delivery limit.
fn unlimited(fixture: &Fixture) -> Option<i32> {
    (fixture.version >= 4).then_some(-1)
}

/// Requeues a delivery so that it counts against the limit, and returns the channel for the next.
async fn requeue(fixture: &Fixture, queue: &str, channel: Channel, tag: u64) -> Channel {
    if !fixture.is_4_3() {
        channel.settler().nack(tag, true);
        return channel;
    }
    channel.close().await.unwrap();
    fixture.consume(queue, 1).await
}

async fn nack_counts_as_delivery_before_4_3(fixture: Arc<Fixture>) {
    let queue = limited(&fixture, Some(0)).await;
    fixture.send(&queue, "nacked").await;
    fixture.send(&queue, "next").await;
    let mut channel = fixture.consume(&queue, 1).await;
    let held = delivery(&mut channel).await;
    channel.settler().nack(held.tag, true);
    let expected = if fixture.is_4_3() { "nacked" } else { "next" };
    assert_eq!(delivery(&mut channel).await.body, expected);
}

/// Requeues a message on every delivery and counts the deliveries, up to 25.
async fn deliveries(fixture: &Fixture, limit: Option<i32>) -> usize {
    let queue = limited(fixture, limit).await;
    fixture.send(&queue, "again").await;
    let mut channel = fixture.consume(&queue, 1).await;
    for count in 0..25 {
        let Ok(delivery) = timeout(MOMENT, delivery(&mut channel)).await else { return count };
        channel = requeue(fixture, &queue, channel, delivery.tag).await;
    }
    25
}

async fn requeue_position_depends_on_delivery_limit(fixture: Arc<Fixture>) {
    let in_place = ["0", "1", "2", "3"];
    let without_limit = if fixture.is_4_3() { in_place } else { ["1", "2", "3", "0"] };
    for (limit, expected) in [(Some(5), in_place), (unlimited(&fixture), without_limit)] {
        let queue = limited(&fixture, limit).await;
        for number in 0..4 {
            fixture.send(&queue, &number.to_string()).await;
        }
        let mut channel = fixture.consume(&queue, 2).await;
        let held = [delivery(&mut channel).await, delivery(&mut channel).await];
        assert_eq!(bodies(&held), ["0", "1"]);
        channel.cancel().await.unwrap();
        assert!(channel.settler().nack(held[0].tag, true));
        // Closing the channel requeues the other one.
        channel.close().await.unwrap();
        assert_eq!(bodies(&fixture.take(&queue, 4).await), expected, "{limit:?}");
    }
}

async fn zero_delivery_limit_allows_one_delivery(fixture: Arc<Fixture>) {
    assert_eq!(deliveries(&fixture, Some(0)).await, 1);
}

async fn negative_delivery_limit_is_unlimited_from_v4(fixture: Arc<Fixture>) {
    let expected = if fixture.version < 4 { 1 } else { 25 };
    assert_eq!(deliveries(&fixture, Some(-1)).await, expected);
}

async fn default_delivery_limit_is_twenty_from_v4(fixture: Arc<Fixture>) {
    let expected = if fixture.version < 4 { 25 } else { 21 };
    assert_eq!(deliveries(&fixture, None).await, expected);
}

async fn quorum_queue_dead_letters_at_delivery_limit(fixture: Arc<Fixture>) {
    let dead = fixture.queue().await;
    let queue = fixture
        .queue_with([
            ("x-queue-type", "quorum".into()),
            ("x-delivery-limit", 2.into()),
            ("x-dead-letter-exchange", "".into()),
            ("x-dead-letter-routing-key", dead.as_str().into()),
        ])
        .await;
    fixture.send(&queue, "again").await;
    let mut channel = fixture.consume(&queue, 1).await;
    for returned in 0..=2 {
        let delivery = delivery(&mut channel).await;
        let count = delivery.properties.headers.get("x-delivery-count");
        assert_eq!(count.and_then(HeaderValue::as_i64).unwrap_or(0), returned);
        assert_eq!(delivery.redelivered, returned > 0);
        channel = requeue(&fixture, &queue, channel, delivery.tag).await;
    }
    fixture.until_ready(&dead, 1).await;
    let letter = fixture.drain(&dead).await.remove(0);
    let reason = letter.properties.headers["x-first-death-reason"].as_str();
    assert_eq!(reason, Some("delivery_limit"));
    channel.close().await.unwrap();
}
