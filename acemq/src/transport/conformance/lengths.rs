use std::sync::Arc;

use super::{conformance, fixture::*};
use crate::{
    envelope::HeaderValue,
    transport::{Delivery, ExchangeType},
};

conformance!(
    drop_head_overflow_drops_oldest,
    reject_publish_overflow_nacks_publishes,
    reject_publish_dlx_dead_letters_overflow,
    message_over_max_length_bytes_is_dead_lettered,
    max_length_bytes_counts_headers_only_in_quorum_queues_from_4_3,
    rejection_by_one_queue_does_not_affect_others,
    zero_max_length_still_feeds_waiting_consumer,
    max_length_bytes_supports_reject_publish,
    lower_of_length_and_bytes_limits_applies,
    quorum_reject_publish_overshoots_then_pauses,
    requeue_to_full_queue_is_not_rejected,
    requeue_to_full_queue_drops_oldest,
    unacked_messages_do_not_count_toward_max_length,
);

const DROP_HEAD: &str = "drop-head";
const REJECT: &str = "reject-publish";

/// A length-limited queue that dead-letters to another through the default exchange.
async fn limited<const N: usize>(
    fixture: &Fixture,
    queue_type: &str,
    limits: [(&str, HeaderValue); N],
) -> (String, String) {
    let name = fixture.queue_name();
    let dead = fixture.queue().await;
    let spec = with_arguments(queue(&name), limits);
    let spec = with_arguments(
        spec,
        [
            ("x-queue-type", queue_type.into()),
            ("x-dead-letter-exchange", "".into()),
            ("x-dead-letter-routing-key", dead.as_str().into()),
        ],
    );
    fixture.link.declare_queue(&spec).await.unwrap();
    (name, dead)
}

/// Publishes a message, and returns whether the queue accepted it.
async fn accepts(fixture: &Fixture, queue: &str, body: &str) -> bool {
    let verdict = fixture.publish(message("", queue, body)).await;
    // A quorum queue tells the channel that it is full after it confirms. Once it has answered this
    // query, it has done both.
    fixture.ready(queue).await;
    !is_rejected(&verdict)
}

/// Publishes `0`, `1`, … and returns how many were accepted. Those must be the first ones.
async fn fill(fixture: &Fixture, queue: &str, count: u64) -> u64 {
    let mut taken = 0;
    for number in 0..count {
        if accepts(fixture, queue, &number.to_string()).await {
            assert_eq!(taken, number, "taken after a refusal");
            taken += 1;
        }
    }
    taken
}

fn reason(letter: &Delivery) -> Option<&str> {
    letter.properties.headers["x-first-death-reason"].as_str()
}

async fn drop_head_overflow_drops_oldest(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        let limit = ("x-max-length", 3.into());
        for overflow in [None, Some(DROP_HEAD)] {
            let (queue, dead) = match overflow {
                None => limited(&fixture, queue_type, [limit.clone()]).await,
                Some(overflow) => {
                    limited(&fixture, queue_type, [limit.clone(), ("x-overflow", overflow.into())])
                        .await
                }
            };
            assert_eq!(fill(&fixture, &queue, 6).await, 6, "each is confirmed");
            assert_eq!(bodies(&fixture.take(&queue, 3).await), ["3", "4", "5"]);
            let letters = fixture.take(&dead, 3).await;
            assert_eq!(bodies(&letters), ["0", "1", "2"]);
            assert!(letters.iter().all(|letter| reason(letter) == Some("maxlen")));
        }
    }
}

async fn reject_publish_overflow_nacks_publishes(fixture: Arc<Fixture>) {
    let limits = [("x-max-length", 3.into()), ("x-overflow", REJECT.into())];
    let (queue, dead) = limited(&fixture, "classic", limits).await;
    assert_eq!(fill(&fixture, &queue, 6).await, 3);
    assert_eq!(bodies(&fixture.take(&queue, 3).await), ["0", "1", "2"]);
    assert_eq!(fixture.ready(&dead).await, 0, "what was refused is no dead letter");
    fixture.until_ready(&queue, 0).await;
    assert_eq!(fill(&fixture, &queue, 5).await, 3, "there is room again");
    let nothing =
        fixture.queue_with([("x-max-length", 0.into()), ("x-overflow", REJECT.into())]).await;
    let _waits = fixture.consume(&nothing, 1).await;
    assert_eq!(fill(&fixture, &nothing, 2).await, 0, "not even for a consumer that waits");
}

async fn quorum_reject_publish_overshoots_then_pauses(fixture: Arc<Fixture>) {
    let limits = [("x-max-length", 10.into()), ("x-overflow", REJECT.into())];
    let (queue, dead) = limited(&fixture, "quorum", limits).await;
    assert_eq!(fill(&fixture, &queue, 14).await, 11);
    // It rejects publishes until its length drops to 80% of the limit.
    for left in [10, 9] {
        fixture.take_first(&queue).await;
        fixture.until_ready(&queue, left).await;
        let verdict = fixture.publish(message("", &queue, "too early")).await;
        assert!(is_rejected(&verdict), "{left} are left");
    }
    fixture.take_first(&queue).await;
    fixture.until_ready(&queue, 8).await;
    // The publisher's channel learns of that asynchronously.
    testkit::eventually("it takes messages again", DEADLINE, async || {
        !is_rejected(&fixture.publish(message("", &queue, "in time")).await)
    })
    .await;
    assert_eq!(fixture.ready(&dead).await, 0);
}

async fn reject_publish_dlx_dead_letters_overflow(fixture: Arc<Fixture>) {
    let limits = [("x-max-length", 2.into()), ("x-overflow", "reject-publish-dlx".into())];
    let (queue, dead) = limited(&fixture, "classic", limits.clone()).await;
    assert_eq!(fill(&fixture, &queue, 4).await, 2);
    assert_eq!(bodies(&fixture.take(&queue, 2).await), ["0", "1"]);
    let letters = fixture.take(&dead, 2).await;
    assert_eq!(bodies(&letters), ["2", "3"]);
    assert!(letters.iter().all(|letter| reason(letter) == Some("maxlen")));

    // A quorum queue treats it as drop-head.
    let (queue, dead) = limited(&fixture, "quorum", limits).await;
    assert_eq!(fill(&fixture, &queue, 4).await, 4);
    assert_eq!(bodies(&fixture.take(&queue, 2).await), ["2", "3"]);
    assert_eq!(bodies(&fixture.take(&dead, 2).await), ["0", "1"]);
}

async fn max_length_bytes_counts_headers_only_in_quorum_queues_from_4_3(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        let limit = [("x-max-length-bytes", 10.into())];
        let (queue, dead) = limited(&fixture, queue_type, limit).await;
        for body in ["aaaa", "bbbb", "cccc", "dd", "ee"] {
            let sent = with_header(message("", &queue, body), "header", "x".repeat(100));
            fixture.publish(sent).await.unwrap();
        }
        if fixture.is_4_3() && queue_type == "quorum" {
            assert_eq!(bodies(&fixture.take(&dead, 5).await), ["aaaa", "bbbb", "cccc", "dd", "ee"]);
            continue;
        }
        assert_eq!(bodies(&fixture.take(&queue, 3).await), ["cccc", "dd", "ee"]);
        assert_eq!(bodies(&fixture.take(&dead, 2).await), ["aaaa", "bbbb"]);
    }
}

async fn max_length_bytes_supports_reject_publish(fixture: Arc<Fixture>) {
    for (queue_type, taken) in [("classic", 2), ("quorum", 3)] {
        // At these sizes, it does not matter whether the properties count.
        let limits = [("x-max-length-bytes", 10_000.into()), ("x-overflow", REJECT.into())];
        let (queue, _) = limited(&fixture, queue_type, limits).await;
        for number in 0..5 {
            let is_taken = accepts(&fixture, &queue, &"four".repeat(1_000)).await;
            assert_eq!(is_taken, number < taken, "{number} at a {queue_type} queue");
        }
        fixture.until_ready(&queue, taken).await;
    }
    // A classic queue checks the size of each new message, so a smaller one may still fit.
    let limits = [("x-max-length-bytes", 10.into()), ("x-overflow", REJECT.into())];
    let (queue, _) = limited(&fixture, "classic", limits).await;
    for (body, is_taken) in
        [("eleven bytes", false), ("0123456", true), ("0123", false), ("012", true)]
    {
        let verdict = fixture.publish(message("", &queue, body)).await;
        assert_eq!(!is_rejected(&verdict), is_taken, "{body}");
    }
}

async fn message_over_max_length_bytes_is_dead_lettered(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        let (queue, dead) =
            limited(&fixture, queue_type, [("x-max-length-bytes", 10.into())]).await;
        fixture.send(&queue, "small").await;
        fixture.send(&queue, "eleven bytes").await;
        let letters = fixture.take(&dead, 2).await;
        let mut bodies = bodies(&letters);
        bodies.sort_unstable();
        assert_eq!(bodies, ["eleven bytes", "small"], "the smaller one is older");
        assert_eq!(fixture.ready(&queue).await, 0);
    }
}

async fn lower_of_length_and_bytes_limits_applies(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        for (messages, bytes) in [(2, 100_000), (1_000, 2_900)] {
            let limits = [("x-max-length", messages.into()), ("x-max-length-bytes", bytes.into())];
            let (queue, dead) = limited(&fixture, queue_type, limits).await;
            let sent = ["0", "1", "2"].map(|digit| digit.repeat(1_000));
            for body in &sent {
                fixture.send(&queue, body).await;
            }
            assert_eq!(bodies(&fixture.take(&queue, 2).await), sent[1..]);
            assert_eq!(bodies(&fixture.take(&dead, 1).await), sent[..1]);
        }
    }
}

async fn zero_max_length_still_feeds_waiting_consumer(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        let (queue, dead) = limited(&fixture, queue_type, [("x-max-length", 0.into())]).await;
        let mut channel = fixture.consume(&queue, 1).await;
        fill(&fixture, &queue, 2).await;
        assert_eq!(delivery(&mut channel).await.body, "0");
        assert_eq!(bodies(&fixture.take(&dead, 1).await), ["1"], "nobody waits any more");
    }
}

async fn unacked_messages_do_not_count_toward_max_length(fixture: Arc<Fixture>) {
    for (queue_type, room) in [("classic", 3), ("quorum", 4)] {
        let limits = [("x-max-length", 3.into()), ("x-overflow", REJECT.into())];
        let (queue, _) = limited(&fixture, queue_type, limits).await;
        fill(&fixture, &queue, 2).await;
        let mut channel = fixture.consume(&queue, 2).await;
        let _held = [delivery(&mut channel).await, delivery(&mut channel).await];
        assert_eq!(fill(&fixture, &queue, 6).await, room, "{queue_type}");
    }
}

async fn requeue_to_full_queue_is_not_rejected(fixture: Arc<Fixture>) {
    for (queue_type, room) in [("classic", 2), ("quorum", 3)] {
        let limits = [("x-max-length", 2.into()), ("x-overflow", REJECT.into())];
        let (queue, _) = limited(&fixture, queue_type, limits).await;
        fixture.send(&queue, "held").await;
        let (channel, _held) = fixture.hold_one(&queue).await;
        assert_eq!(fill(&fixture, &queue, 5).await, room, "what is held takes no room");
        channel.close().await.unwrap();
        let back = fixture.take(&queue, room + 1).await;
        assert!(bodies(&back).contains(&"held"), "{queue_type}");
    }
}

async fn requeue_to_full_queue_drops_oldest(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        let (queue, dead) = limited(&fixture, queue_type, [("x-max-length", 2.into())]).await;
        fixture.send(&queue, "held").await;
        let (channel, _held) = fixture.hold_one(&queue).await;
        fill(&fixture, &queue, 2).await;
        channel.close().await.unwrap();
        let letter = fixture.take(&dead, 1).await.remove(0);
        assert_eq!(reason(&letter), Some("maxlen"));
        assert_eq!(letter.body, "held", "it is the oldest");
        fixture.until_ready(&queue, 2).await;
    }
}

async fn rejection_by_one_queue_does_not_affect_others(fixture: Arc<Fixture>) {
    let exchange = fixture.exchange(ExchangeType::Fanout).await;
    let limits = [("x-max-length", 1.into()), ("x-overflow", REJECT.into())];
    let full = fixture.queue_with(limits).await;
    let free = fixture.queue().await;
    fixture.bind(&full, &exchange, "").await;
    fixture.bind(&free, &exchange, "").await;
    for number in 0..3 {
        let sent = message(&exchange, "", &number.to_string());
        assert_eq!(is_rejected(&fixture.publish(sent).await), number > 0);
    }
    assert_eq!(bodies(&fixture.take(&full, 1).await), ["0"]);
    assert_eq!(bodies(&fixture.take(&free, 3).await), ["0", "1", "2"]);
}
