use std::{sync::Arc, time::Duration};

use super::{conformance, fixture::*};

conformance!(
    per_message_ttl_expires_message,
    zero_ttl_message_reaches_waiting_consumer,
    ten_year_ttl_is_accepted,
    zero_ttl_message_is_not_queued,
    queue_message_ttl_expires_messages,
    messages_expire_only_at_queue_head,
    shorter_of_queue_and_message_ttl_applies,
    expired_unacked_message_is_not_requeued,
);

async fn queue_message_ttl_expires_messages(fixture: Arc<Fixture>) {
    let queue = fixture.queue_with([("x-message-ttl", 200.into())]).await;
    fixture.send(&queue, "1").await;
    fixture.send(&queue, "2").await;
    fixture.until_ready(&queue, 0).await;
}

async fn per_message_ttl_expires_message(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fixture.publish(with_expiration(message("", &queue, "short"), "200")).await.unwrap();
    fixture.publish(with_expiration(message("", &queue, "long"), "600000")).await.unwrap();
    fixture.until_ready(&queue, 1).await;
    assert_eq!(bodies(&fixture.drain(&queue).await), ["long"]);
}

async fn shorter_of_queue_and_message_ttl_applies(fixture: Arc<Fixture>) {
    let long = fixture.queue_with([("x-message-ttl", 600_000.into())]).await;
    let short = fixture.queue_with([("x-message-ttl", 200.into())]).await;
    fixture.publish(with_expiration(message("", &long, ""), "200")).await.unwrap();
    fixture.publish(with_expiration(message("", &short, ""), "600000")).await.unwrap();
    fixture.until_ready(&long, 0).await;
    fixture.until_ready(&short, 0).await;
}

async fn messages_expire_only_at_queue_head(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fixture.send(&queue, "lasting").await;
    fixture.publish(with_expiration(message("", &queue, "expired"), "100")).await.unwrap();
    fixture.send(&queue, "behind").await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(fixture.ready(&queue).await, 3, "it expires at the head only");

    // It is at the head once the first is taken, and is then dropped instead of delivered.
    let mut channel = fixture.consume(&queue, 1).await;
    let first = delivery(&mut channel).await;
    assert_eq!(first.body, "lasting");
    channel.settler().ack(first.tag);
    assert_eq!(delivery(&mut channel).await.body, "behind");
    channel.close().await.unwrap();
}

async fn zero_ttl_message_is_not_queued(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fixture.publish(with_expiration(message("", &queue, ""), "0")).await.unwrap();
    fixture.until_ready(&queue, 0).await;
    assert!(fixture.drain(&queue).await.is_empty());
}

async fn zero_ttl_message_reaches_waiting_consumer(fixture: Arc<Fixture>) {
    let queue = fixture.queue_with([("x-message-ttl", 0.into())]).await;
    let mut channel = fixture.consume(&queue, 1).await;
    fixture.send(&queue, "now").await;
    assert_eq!(delivery(&mut channel).await.body, "now");
    // The prefetch is full, so no consumer can take it immediately.
    fixture.send(&queue, "too late").await;
    fixture.until_ready(&queue, 0).await;
    channel.close().await.unwrap();
}

async fn expired_unacked_message_is_not_requeued(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fixture.publish(with_expiration(message("", &queue, "held"), "200")).await.unwrap();
    fixture.send(&queue, "next").await;
    let mut channel = fixture.consume(&queue, 1).await;
    let held = delivery(&mut channel).await;
    assert_eq!(held.body, "held");
    tokio::time::sleep(Duration::from_millis(400)).await;
    channel.settler().nack(held.tag, true);
    assert_eq!(delivery(&mut channel).await.body, "next");
    channel.close().await.unwrap();
}

async fn ten_year_ttl_is_accepted(fixture: Arc<Fixture>) {
    let decade = 10 * 365 * 86_400_000_i64;
    let queue = fixture.queue_with([("x-message-ttl", decade.into())]).await;
    let sent = with_expiration(message("", &queue, "for ages"), &decade.to_string());
    fixture.publish(sent).await.unwrap();
    assert_eq!(bodies(&fixture.drain(&queue).await), ["for ages"]);
}
