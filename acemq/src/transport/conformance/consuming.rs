use std::{assert_matches, collections::HashSet, sync::Arc, time::Duration};

use tokio::time::timeout;

use super::{conformance, fixture::*};
use crate::{
    error::ErrorKind,
    transport::{ConsumeEnd, ConsumeEvent},
};

conformance!(
    unacked_messages_requeue_on_channel_drop,
    cancel_yields_buffered_deliveries_then_ends,
    cancelled_consumer_resumes_and_acks_old_tags,
    resume_on_deleted_queue_is_not_found,
    reject_without_dead_letter_exchange_drops,
    requeued_message_keeps_position,
    subscribe_to_missing_queue_is_not_found,
    queue_deletion_cancels_consumers,
    acks_before_close_are_kept,
    prefetch_change_loses_and_duplicates_nothing,
    prefetch_limits_unacked_deliveries,
    resubscribe_keeps_unacked_and_renews_prefetch,
    resubscribe_keeps_unacked_on_quorum_queue,
    double_ack_closes_channel,
    settling_after_channel_close_returns_false,
    unacked_messages_requeue_on_link_close,
    unacked_messages_requeue_on_channel_close,
);

/// Long enough for an unexpected delivery to arrive.
const MOMENT: Duration = Duration::from_millis(300);

async fn fill(fixture: &Fixture, queue: &str, count: usize) {
    for number in 0..count {
        fixture.send(queue, &number.to_string()).await;
    }
}

async fn prefetch_limits_unacked_deliveries(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 10).await;
    let mut channel = fixture.consume(&queue, 3).await;
    let first = delivery(&mut channel).await;
    delivery(&mut channel).await;
    delivery(&mut channel).await;
    assert!(!gives_within(&mut channel, MOMENT).await, "a fourth delivery");

    assert!(channel.settler().ack(first.tag));
    assert_eq!(delivery(&mut channel).await.body, "3");
    assert!(!gives_within(&mut channel, MOMENT).await, "more than one in place of one");
    channel.close().await.unwrap();
    fixture.until_ready(&queue, 9).await;
}

async fn cancelled_consumer_resumes_and_acks_old_tags(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 4).await;
    let mut channel = fixture.consume(&queue, 1).await;
    let held = delivery(&mut channel).await;
    channel.cancel().await.unwrap();
    assert_eq!(end(&mut channel).await, ConsumeEnd::Cancelled);
    assert!(!gives_within(&mut channel, MOMENT).await, "a delivery to nobody");
    // There is room for one, whether or not the unacked message counts against the prefetch.
    channel.resume(2).await.unwrap();
    let next = delivery(&mut channel).await;
    assert_eq!((&*held.body, &*next.body), (&b"0"[..], &b"1"[..]));
    assert!(channel.settler().ack(held.tag) && channel.settler().ack(next.tag));
    channel.close().await.unwrap();
    fixture.until_ready(&queue, 2).await;
    assert_eq!(bodies(&fixture.drain(&queue).await), ["2", "3"]);
}

async fn resume_on_deleted_queue_is_not_found(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let mut channel = fixture.consume(&queue, 1).await;
    channel.cancel().await.unwrap();
    fixture.link.delete_queue(&queue).await.unwrap();
    assert_eq!(kind(channel.resume(1).await), ErrorKind::NotFound);
    assert!(!channel.settler().is_open());
    assert!(channel.set_prefetch(1).await.is_err());
}

async fn prefetch_change_loses_and_duplicates_nothing(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 20).await;
    let mut channel = fixture.consume(&queue, 2).await;
    let mut held = Vec::new();
    let mut seen = Vec::new();
    for (prefetch, least, most) in [(6, 6, 8), (3, 3, 9)] {
        held.push(delivery(&mut channel).await);
        channel.set_prefetch(prefetch).await.unwrap();
        while held.len() < least {
            held.push(delivery(&mut channel).await);
        }
        // Messages that were already in transit may still arrive.
        while let Ok(delivery) = timeout(MOMENT, delivery(&mut channel)).await {
            held.push(delivery);
        }
        assert!((least..=most).contains(&held.len()), "{} with {prefetch}", held.len());
        // Settle the earlier deliveries first.
        for delivery in held.drain(..) {
            assert!(channel.settler().ack(delivery.tag));
            seen.push(delivery.body);
        }
    }
    while seen.len() < 20 {
        let delivery = delivery(&mut channel).await;
        assert!(!delivery.redelivered && channel.settler().ack(delivery.tag));
        seen.push(delivery.body);
    }
    let sent: Vec<_> = (0..20).map(|number| number.to_string()).collect();
    assert_eq!(seen, sent);
    channel.close().await.unwrap();
    fixture.until_ready(&queue, 0).await;
}

async fn requeued_message_keeps_position(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 5).await;
    let mut channel = fixture.consume(&queue, 3).await;
    let mut held = Vec::new();
    for _ in 0..3 {
        let delivery = delivery(&mut channel).await;
        assert!(!delivery.redelivered);
        held.push(delivery);
    }
    // The only consumer's prefetch is full, so it can receive only the requeued message.
    assert!(channel.settler().nack(held[1].tag, true));
    let again = delivery(&mut channel).await;
    assert_eq!(again.body, "1");
    assert!(again.redelivered);
    assert_ne!(again.tag, held[1].tag);

    channel.close().await.unwrap();
    fixture.until_ready(&queue, 5).await;
    let deliveries = fixture.drain(&queue).await;
    assert_eq!(bodies(&deliveries), ["0", "1", "2", "3", "4"]);
    let redelivered: Vec<bool> = deliveries.iter().map(|delivery| delivery.redelivered).collect();
    assert_eq!(redelivered, [true, true, true, false, false]);
}

async fn resubscribe_keeps_unacked_and_renews_prefetch(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    renewed_twice(&fixture, &queue).await;
}

async fn resubscribe_keeps_unacked_on_quorum_queue(fixture: Arc<Fixture>) {
    let queue = fixture.queue_with([("x-queue-type", "quorum".into())]).await;
    renewed_twice(&fixture, &queue).await;
}

async fn renewed_twice(fixture: &Fixture, queue: &str) {
    fill(fixture, queue, 8).await;
    let mut channel = fixture.consume(queue, 2).await;
    let mut held = vec![delivery(&mut channel).await, delivery(&mut channel).await];
    for prefetch in [3, 1] {
        assert!(!gives_within(&mut channel, MOMENT).await, "more than there was room for");
        channel.set_prefetch(prefetch).await.unwrap();
        for _ in 0..prefetch {
            held.push(delivery(&mut channel).await);
        }
    }
    assert!(!gives_within(&mut channel, MOMENT).await, "more than there was room for");
    assert_eq!(bodies(&held), ["0", "1", "2", "3", "4", "5"]);

    // Acking an earlier delivery frees no prefetch, but acking a later one does.
    let settler = channel.settler();
    assert!(settler.ack(held[0].tag));
    assert!(!gives_within(&mut channel, MOMENT).await, "in place of one from before");
    assert!(settler.ack(held[5].tag));
    held.push(delivery(&mut channel).await);
    channel.cancel().await.unwrap();
    assert_eq!(end(&mut channel).await, ConsumeEnd::Cancelled);
    for kept in &held[1..5] {
        assert!(settler.nack(kept.tag, true));
    }
    channel.close().await.unwrap();
    fixture.until_ready(queue, 6).await;
    // Nacked messages keep the order of the nacks. Those requeued by the close may be anywhere.
    let left = fixture.drain(queue).await;
    let mut bodies = bodies(&left);
    assert_eq!(bodies.iter().filter(|body| "1234".contains(**body)).count(), 4);
    bodies.sort_unstable();
    assert_eq!(bodies, ["1", "2", "3", "4", "6", "7"]);
}

async fn reject_without_dead_letter_exchange_drops(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 2).await;
    let mut channel = fixture.consume(&queue, 1).await;
    let first = delivery(&mut channel).await;
    assert!(channel.settler().nack(first.tag, false));
    assert_eq!(delivery(&mut channel).await.body, "1");
    channel.close().await.unwrap();
    fixture.until_ready(&queue, 1).await;
}

async fn unacked_messages_requeue_on_channel_close(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 6).await;
    let mut channel = fixture.consume(&queue, 4).await;
    for number in 0..2 {
        let delivery = delivery(&mut channel).await;
        assert_eq!(delivery.body, number.to_string());
        if number == 0 {
            channel.settler().ack(delivery.tag);
        }
    }
    channel.close().await.unwrap();
    fixture.until_ready(&queue, 5).await;
    assert_eq!(bodies(&fixture.drain(&queue).await), ["1", "2", "3", "4", "5"]);
}

async fn unacked_messages_requeue_on_channel_drop(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 2).await;
    let mut channel = fixture.consume(&queue, 10).await;
    delivery(&mut channel).await;
    drop(channel);
    fixture.until_ready(&queue, 2).await;
    let deliveries = fixture.drain(&queue).await;
    assert_eq!(bodies(&deliveries), ["0", "1"]);
    assert!(deliveries[0].redelivered);
}

async fn unacked_messages_requeue_on_link_close(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 4).await;
    let link = fixture.another_link().await;
    let mut one = consume(&link, &queue, 1).await;
    let mut two = consume(&link, &queue, 1).await;
    delivery(&mut one).await;
    delivery(&mut two).await;
    link.close().await;
    assert_matches!(end(&mut one).await, ConsumeEnd::Lost(_));
    assert_matches!(end(&mut two).await, ConsumeEnd::Lost(_));
    fixture.until_ready(&queue, 4).await;
    assert_eq!(bodies(&fixture.drain(&queue).await), ["0", "1", "2", "3"]);
}

async fn settling_after_channel_close_returns_false(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 2).await;
    let mut channel = fixture.consume(&queue, 2).await;
    let first = delivery(&mut channel).await;
    let second = delivery(&mut channel).await;
    let settler = channel.settler();
    assert!(settler.is_open());
    assert!(settler.ack(first.tag));
    channel.cancel().await.unwrap();
    assert!(settler.is_open());
    channel.close().await.unwrap();
    assert!(!settler.is_open());
    assert!(!settler.ack(second.tag));
    assert!(!settler.nack(second.tag, true));
    fixture.until_ready(&queue, 1).await;
}

async fn acks_before_close_are_kept(fixture: Arc<Fixture>) {
    for kind in ["classic", "quorum"] {
        let queue = fixture.queue_with([("x-queue-type", kind.into())]).await;
        let verdicts: Vec<_> = (0..2_000)
            .map(|number: u32| hand_over(&fixture.link, message("", &queue, &number.to_string())))
            .collect();
        for handed_over in verdicts {
            verdict(handed_over).await.unwrap();
        }
        let mut handled = HashSet::new();
        while handled.len() < 2_000 {
            let mut channel = fixture.consume(&queue, 100).await;
            for _ in 0..500 {
                let delivery = delivery(&mut channel).await;
                assert!(handled.insert(delivery.body.clone()), "{delivery:?} came again");
                channel.settler().ack(delivery.tag);
            }
            channel.close().await.unwrap();
        }
        fixture.until_ready(&queue, 0).await;
    }
}

async fn cancel_yields_buffered_deliveries_then_ends(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 3).await;
    let mut channel = fixture.consume(&queue, 2).await;
    let first = delivery(&mut channel).await;
    // The second is delivered with the first, and the third exceeds the prefetch.
    fixture.until_ready(&queue, 1).await;
    channel.cancel().await.unwrap();
    fixture.send(&queue, "later").await;

    let settler = channel.settler();
    assert!(settler.ack(first.tag), "a cancelled consumer still settles");
    assert_eq!(delivery(&mut channel).await.body, "1");
    assert_eq!(end(&mut channel).await, ConsumeEnd::Cancelled);
    assert!(!gives_within(&mut channel, MOMENT).await, "something after the end");
    channel.close().await.unwrap();
    fixture.until_ready(&queue, 3).await;
    assert_eq!(bodies(&fixture.drain(&queue).await), ["1", "2", "later"]);
}

async fn queue_deletion_cancels_consumers(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 1).await;
    let mut channel = fixture.consume(&queue, 2).await;
    let held = delivery(&mut channel).await;
    fixture.link.delete_queue(&queue).await.unwrap();
    assert_eq!(end(&mut channel).await, ConsumeEnd::CancelledByBroker);

    // Unacked messages are deleted with the queue, and do not return to its successor.
    fixture.link.declare_queue(&super::fixture::queue(&queue)).await.unwrap();
    channel.settler().nack(held.tag, true);
    channel.close().await.unwrap();
    fixture.send(&queue, "new").await;
    assert_eq!(bodies(&fixture.drain(&queue).await), ["new"]);
}

async fn subscribe_to_missing_queue_is_not_found(fixture: Arc<Fixture>) {
    let missing = testkit::unique("missing");
    let error = fixture.link.subscribe(subscription(&missing, 1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert_eq!(error.queue(), Some(missing.as_str()));
}

async fn double_ack_closes_channel(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fill(&fixture, &queue, 3).await;
    let mut neighbour = fixture.consume(&fixture.queue().await, 1).await;
    let mut channel = fixture.consume(&queue, 2).await;
    let first = delivery(&mut channel).await;
    let _second = delivery(&mut channel).await;
    let settler = channel.settler();
    settler.ack(first.tag);
    settler.ack(first.tag);
    // The third may arrive before the broker processes the second ack.
    let lost = loop {
        match next(&mut channel).await {
            ConsumeEvent::Delivery(_) => {}
            ConsumeEvent::Ended(end) => break end,
        }
    };
    assert_matches!(lost, ConsumeEnd::Lost(_));
    assert!(!settler.is_open());
    fixture.until_ready(&queue, 2).await;
    assert!(!gives_within(&mut neighbour, Duration::ZERO).await, "a neighbour was harmed");
    assert!(neighbour.settler().is_open());
}
