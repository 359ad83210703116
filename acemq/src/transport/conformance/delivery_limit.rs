use std::{sync::Arc, time::Duration};

use tokio::time::timeout;

use super::{bench::*, conformance};
use crate::envelope::HeaderValue;

conformance!(
    a_delivery_limit_of_zero_allows_one_delivery,
    a_limit_below_zero_is_none_from_4_0_on,
    a_quorum_queue_gives_a_message_up_after_its_delivery_limit,
    a_quorum_queue_without_a_limit_has_one_of_twenty_from_4_0_on,
    without_a_limit_what_is_returned_goes_to_the_end_and_what_is_left_to_its_place,
);

/// Long enough for a message to come back.
const MOMENT: Duration = Duration::from_secs(1);

/// A quorum queue with this delivery limit.
async fn limited(bench: &Bench, limit: Option<i32>) -> String {
    let name = bench.queue_name();
    let mut spec = with_arguments(queue(&name), [("x-queue-type", "quorum".into())]);
    if let Some(limit) = limit {
        spec = with_arguments(spec, [("x-delivery-limit", limit.into())]);
    }
    bench.link.declare_queue(&spec).await.unwrap();
    name
}

/// What lets a message come back for ever.
fn unlimited(bench: &Bench) -> Option<i32> {
    (bench.version >= 4).then_some(-1)
}

/// How often a message is delivered that is returned each time, up to 25 times.
async fn deliveries(bench: &Bench, limit: Option<i32>) -> usize {
    let queue = limited(bench, limit).await;
    bench.send(&queue, "again").await;
    let mut channel = bench.consume(&queue, 1).await;
    for count in 0..25 {
        let Ok(delivery) = timeout(MOMENT, delivery(&mut channel)).await else { return count };
        channel.settler().nack(delivery.tag, true);
    }
    25
}

async fn without_a_limit_what_is_returned_goes_to_the_end_and_what_is_left_to_its_place(
    bench: Arc<Bench>,
) {
    for (limit, expected) in
        [(Some(5), ["0", "1", "2", "3"]), (unlimited(&bench), ["1", "2", "3", "0"])]
    {
        let queue = limited(&bench, limit).await;
        for number in 0..4 {
            bench.send(&queue, &number.to_string()).await;
        }
        let mut channel = bench.consume(&queue, 2).await;
        let held = [delivery(&mut channel).await, delivery(&mut channel).await];
        assert_eq!(bodies(&held), ["0", "1"]);
        channel.cancel().await.unwrap();
        assert!(channel.settler().nack(held[0].tag, true));
        // The other one comes back with the end of the channel.
        channel.close().await.unwrap();
        assert_eq!(bodies(&bench.take(&queue, 4).await), expected, "{limit:?}");
    }
}

async fn a_delivery_limit_of_zero_allows_one_delivery(bench: Arc<Bench>) {
    assert_eq!(deliveries(&bench, Some(0)).await, 1);
}

async fn a_limit_below_zero_is_none_from_4_0_on(bench: Arc<Bench>) {
    let expected = if bench.version < 4 { 1 } else { 25 };
    assert_eq!(deliveries(&bench, Some(-1)).await, expected);
}

async fn a_quorum_queue_without_a_limit_has_one_of_twenty_from_4_0_on(bench: Arc<Bench>) {
    let expected = if bench.version < 4 { 25 } else { 21 };
    assert_eq!(deliveries(&bench, None).await, expected);
}

async fn a_quorum_queue_gives_a_message_up_after_its_delivery_limit(bench: Arc<Bench>) {
    let dead = bench.queue().await;
    let queue = bench
        .queue_with([
            ("x-queue-type", "quorum".into()),
            ("x-delivery-limit", 2.into()),
            ("x-dead-letter-exchange", "".into()),
            ("x-dead-letter-routing-key", dead.as_str().into()),
        ])
        .await;
    bench.send(&queue, "again").await;
    let mut channel = bench.consume(&queue, 1).await;
    for returned in 0..=2 {
        let delivery = delivery(&mut channel).await;
        let count = delivery.properties.headers.get("x-delivery-count");
        assert_eq!(count.and_then(HeaderValue::as_i64).unwrap_or(0), returned);
        assert_eq!(delivery.redelivered, returned > 0);
        channel.settler().nack(delivery.tag, true);
    }
    bench.until_ready(&dead, 1).await;
    let letter = bench.drain(&dead).await.remove(0);
    let reason = letter.properties.headers["x-first-death-reason"].as_str();
    assert_eq!(reason, Some("delivery_limit"));
    channel.close().await.unwrap();
}
