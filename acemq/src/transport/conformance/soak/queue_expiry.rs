use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{conformance, fixture::*};
use crate::transport::ExchangeType;

conformance!(
    declare_and_inspect_reset_classic_queue_expiry,
    unused_queue_expires_with_its_messages,
    consumer_prevents_queue_expiry,
    unacked_messages_prevent_quorum_queue_expiry,
    inspect_does_not_reset_quorum_queue_expiry,
    publish_and_purge_do_not_reset_queue_expiry,
);

/// The `x-expires` of these tests.
const EXPIRES: Duration = Duration::from_millis(600);

/// Twice that, in small steps, so that an unused queue would expire.
const STEPS: u32 = 12;
const STEP: Duration = Duration::from_millis(100);

/// RabbitMQ checks quorum queues for expiry every 5 seconds, so this covers one check.
const LOOKED_AT: Duration = Duration::from_secs(7);

async fn expiring(fixture: &Fixture, queue_type: &str) -> String {
    let millis = i64::try_from(EXPIRES.as_millis()).unwrap();
    fixture.queue_with([("x-queue-type", queue_type.into()), ("x-expires", millis.into())]).await
}

/// Whether a queue exists. Avoids a passive declare, which would reset its expiry.
async fn is_there(fixture: &Fixture, queue: &str) -> bool {
    let bound = binding(queue, "amq.fanout", "never published to");
    fixture.link.bind(&bound).await.is_ok()
}

async fn until_gone(fixture: &Fixture, queue: &str) {
    let what = format!("{queue} is gone");
    testkit::eventually(&what, DEADLINE, async || !is_there(fixture, queue).await).await;
}

async fn unused_queue_expires_with_its_messages(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        let dead = fixture.queue().await;
        let millis = i64::try_from(EXPIRES.as_millis()).unwrap();
        let queue = fixture
            .queue_with([
                ("x-queue-type", queue_type.into()),
                ("x-expires", millis.into()),
                ("x-dead-letter-exchange", "".into()),
                ("x-dead-letter-routing-key", dead.as_str().into()),
            ])
            .await;
        let declared = Instant::now();
        fixture.send(&queue, "goes with it").await;
        until_gone(&fixture, &queue).await;
        assert!(declared.elapsed() >= EXPIRES - STEP, "{:?}", declared.elapsed());
        assert!(is_unroutable(&fixture.publish(message("", &queue, "")).await));
        assert_eq!(fixture.ready(&dead).await, 0, "nobody gave it up");
    }
}

async fn publish_and_purge_do_not_reset_queue_expiry(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        let exchange = fixture.exchange(ExchangeType::Fanout).await;
        // RabbitMQ 3 can close a connection that publishes while a quorum queue is being deleted.
        let link = fixture.another_link().await;
        let started = Instant::now();
        let queue = expiring(&fixture, queue_type).await;
        fixture.bind(&queue, &exchange, "").await;
        testkit::eventually("the queue fails", DEADLINE, async || {
            link.purge_queue(&queue).await.is_err()
                || publish(&link, message(&exchange, "", "")).await.is_err()
        })
        .await;
        assert!(started.elapsed() >= EXPIRES - STEP, "{:?}", started.elapsed());
        until_gone(&fixture, &queue).await;
        assert!(is_unroutable(&fixture.publish(message(&exchange, "", "")).await));
        link.close().await;
    }
}

async fn consumer_prevents_queue_expiry(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        let queue = expiring(&fixture, queue_type).await;
        let mut channel = fixture.consume(&queue, 1).await;
        let long = if queue_type == "quorum" { LOOKED_AT } else { EXPIRES * 2 };
        sleep(long).await;
        assert!(is_there(&fixture, &queue).await, "{queue_type}");
        channel.cancel().await.unwrap();
        let cancelled = Instant::now();
        until_gone(&fixture, &queue).await;
        assert!(cancelled.elapsed() >= EXPIRES - STEP, "{:?}", cancelled.elapsed());
    }
}

async fn declare_and_inspect_reset_classic_queue_expiry(fixture: Arc<Fixture>) {
    let queue = expiring(&fixture, "classic").await;
    let millis = i64::try_from(EXPIRES.as_millis()).unwrap();
    let same = with_arguments(super::fixture::queue(&queue), [("x-expires", millis.into())]);
    let same = with_arguments(same, [("x-queue-type", "classic".into())]);
    for step in 0..STEPS {
        sleep(STEP).await;
        if step % 2 == 0 {
            fixture.link.declare_queue(&same).await.unwrap();
        } else {
            assert!(fixture.link.inspect_queue(&queue).await.unwrap().is_some(), "step {step}");
        }
    }
    until_gone(&fixture, &queue).await;
}

async fn inspect_does_not_reset_quorum_queue_expiry(fixture: Arc<Fixture>) {
    let queue = expiring(&fixture, "quorum").await;
    testkit::eventually("the queue is gone", DEADLINE, async || {
        fixture.link.inspect_queue(&queue).await.unwrap().is_none()
    })
    .await;
}

async fn unacked_messages_prevent_quorum_queue_expiry(fixture: Arc<Fixture>) {
    for queue_type in QUEUE_TYPES {
        let queue = expiring(&fixture, queue_type).await;
        fixture.send(&queue, "held").await;
        let (mut channel, held) = fixture.hold_one(&queue).await;
        channel.cancel().await.unwrap();
        if queue_type == "quorum" {
            sleep(LOOKED_AT).await;
            assert!(is_there(&fixture, &queue).await);
            assert!(channel.settler().ack(held.tag));
        }
        until_gone(&fixture, &queue).await;
        assert!(channel.settler().is_open());
    }
}
