use std::{collections::HashSet, sync::Arc, time::Duration};

use super::{conformance, fixture::*};
use crate::{
    error::ErrorKind,
    transport::{ConsumeEvent, Order, Subscription},
};

conformance!(
    quorum_queue_ignores_exclusive_consumer_flag,
    cancelled_single_active_consumer_hands_over,
    exclusive_consumer_excludes_others,
    single_active_consumer_fails_over_to_next,
    consumers_share_queue_round_robin,
    classic_single_active_queue_refuses_exclusive,
);

/// Long enough for an unexpected delivery to arrive.
const MOMENT: Duration = Duration::from_millis(300);

fn exclusively(queue: &str) -> Subscription {
    Subscription { exclusive: true, ..subscription(queue, 1) }
}

async fn fill(fixture: &Fixture, queue: &str, count: usize) {
    for number in 0..count {
        fixture.send(queue, &number.to_string()).await;
    }
}

async fn single_active_consumer_fails_over_to_next(fixture: Arc<Fixture>) {
    for kind in ["classic", "quorum"] {
        let queue = fixture
            .queue_with([("x-queue-type", kind.into()), ("x-single-active-consumer", true.into())])
            .await;
        let mut first = fixture.consume(&queue, 2).await;
        let mut second = fixture.consume(&queue, 2).await;
        let mut third = fixture.consume(&queue, 2).await;
        fill(&fixture, &queue, 5).await;
        let held = [delivery(&mut first).await, delivery(&mut first).await];
        assert_eq!(bodies(&held), ["0", "1"]);
        assert!(!gives_within(&mut second, MOMENT).await, "two are active on a {kind} queue");

        // The next consumer receives the unacked messages first, in order.
        drop(first);
        let taken_over = [delivery(&mut second).await, delivery(&mut second).await];
        assert_eq!(bodies(&taken_over), ["0", "1"]);
        assert!(second.settler().ack(taken_over[0].tag));
        assert_eq!(delivery(&mut second).await.body, "2");
        assert!(!gives_within(&mut third, MOMENT).await, "two are active on a {kind} queue");

        // The same applies after a graceful close.
        second.close_ordered(Order::SingleActive).await.unwrap();
        let taken_over = [delivery(&mut third).await, delivery(&mut third).await];
        assert_eq!(bodies(&taken_over), ["1", "2"]);
    }
}

async fn exclusive_consumer_excludes_others(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let exclusive = exclusively(&queue);
    let first = fixture.link.subscribe(exclusive.clone()).await.unwrap();
    for other in [exclusive.clone(), subscription(&queue, 1)] {
        assert_eq!(kind(fixture.link.subscribe(other).await), ErrorKind::Refused);
    }
    first.close().await.unwrap();
    let shared = fixture.consume(&queue, 1).await;
    assert_eq!(kind(fixture.link.subscribe(exclusive).await), ErrorKind::Refused);
    shared.close().await.unwrap();
}

async fn consumers_share_queue_round_robin(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let mut channels = Vec::new();
    for _ in 0..3 {
        channels.push(fixture.consume(&queue, 10).await);
    }
    fill(&fixture, &queue, 9).await;
    let mut taken = HashSet::new();
    for channel in &mut channels {
        for _ in 0..3 {
            match next(channel).await {
                ConsumeEvent::Delivery(delivery) => taken.insert(delivery.body),
                ConsumeEvent::Ended(end) => panic!("{end:?}"),
            };
        }
    }
    assert_eq!(taken.len(), 9);
}

async fn quorum_queue_ignores_exclusive_consumer_flag(fixture: Arc<Fixture>) {
    let queue = fixture.queue_with([("x-queue-type", "quorum".into())]).await;
    let shared = fixture.consume(&queue, 1).await;
    let mut exclusive = fixture.link.subscribe(exclusively(&queue)).await.unwrap();
    let another = fixture.link.subscribe(exclusively(&queue)).await.unwrap();
    shared.close().await.unwrap();
    another.close().await.unwrap();
    fixture.send(&queue, "one").await;
    assert_eq!(delivery(&mut exclusive).await.body, "one");
}

async fn classic_single_active_queue_refuses_exclusive(fixture: Arc<Fixture>) {
    let single = ("x-single-active-consumer", true.into());
    let classic = fixture.queue_with([single.clone()]).await;
    assert_eq!(kind(fixture.link.subscribe(exclusively(&classic)).await), ErrorKind::Refused);
    // As above.
    let quorum = fixture.queue_with([("x-queue-type", "quorum".into()), single]).await;
    fixture.link.subscribe(exclusively(&quorum)).await.unwrap().close().await.unwrap();
}

async fn cancelled_single_active_consumer_hands_over(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        // On 3.10, a classic queue fails over only when the channel closes.
        if queue_type == "classic" && fixture.version < 4 {
            continue;
        }
        let queue = fixture
            .queue_with([
                ("x-queue-type", queue_type.into()),
                ("x-single-active-consumer", true.into()),
            ])
            .await;
        let mut first = fixture.consume(&queue, 1).await;
        let mut second = fixture.consume(&queue, 1).await;
        fill(&fixture, &queue, 3).await;
        let held = delivery(&mut first).await;
        assert!(!gives_within(&mut second, MOMENT).await, "two are active on a {queue_type} queue");

        first.cancel().await.unwrap();
        let next = delivery(&mut second).await;
        assert_eq!((&*held.body, &*next.body), (&b"0"[..], &b"1"[..]));
        assert!(first.settler().ack(held.tag) && second.settler().ack(next.tag));
        assert_eq!(delivery(&mut second).await.body, "2");
        first.close().await.unwrap();
        second.close().await.unwrap();
        assert_eq!(bodies(&fixture.take(&queue, 1).await), ["2"]);
    }
}
