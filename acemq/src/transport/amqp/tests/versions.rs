//! Scripted behaviour of RabbitMQ versions and states that the test servers do not cover.

use super::{
    frame_races::consume,
    peer::{CANCEL, CLOSE_OK, DECLARE, PUBLISH, Peer, QOS, ack, close, deliver, method},
    *,
};
use crate::{error::ErrorKind, transport::ConsumeEnd};

/// Refuses a passive declare, as 4.2.6 does without configure permission.
async fn refuse_declare(peer: &mut Peer) {
    let channel = peer.open_channel().await;
    peer.hear(DECLARE).await;
    peer.say(&close(channel, 403, "ACCESS_REFUSED - configure access to exchange")).await;
    peer.hear(CLOSE_OK).await;
}

#[tokio::test]
async fn refused_exchange_check_is_skipped_and_not_repeated() {
    let (link, mut peer) = Peer::dialled(true).await;
    for tag in 1..=2 {
        let sent = send(&link, message("events", "key", "m-1"));
        if tag == 1 {
            refuse_declare(&mut peer).await;
        }
        peer.hear(PUBLISH).await;
        peer.say(&ack(tag)).await;
        verdict(sent).await.unwrap();
    }
}

#[tokio::test]
async fn missing_exchange_is_reported_despite_refused_check() {
    let (link, mut peer) = Peer::dialled(true).await;
    let sent = send(&link, message("events", "key", "m-1"));
    for checks in [true, true, false] {
        if checks {
            refuse_declare(&mut peer).await;
        }
        peer.hear(PUBLISH).await;
        peer.say(&close(1, 404, "NOT_FOUND - no exchange 'events'")).await;
        peer.hear(CLOSE_OK).await;
        peer.open_again().await;
    }
    let PublishFailure::Refused(error) = verdict(sent).await.unwrap_err() else { panic!() };
    assert_eq!(error.kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn ping_touches_no_exchange_or_queue() {
    let (link, mut peer) = Peer::dialled(false).await;
    let script = async {
        peer.open_channel().await;
        peer.answer(QOS, &[]).await;
    };
    tokio::join!(link.ping(), script).0.unwrap();
}

#[tokio::test]
async fn consumer_timeout_cancel_is_explained_and_resumable() {
    let (link, mut peer) = Peer::dialled(false).await;
    let (mut channel, number) = consume(&link, &mut peer).await;
    peer.say(&method(number, CANCEL, &[0, 1])).await;
    let ConsumeEvent::Ended(end) = next(&mut channel).await else { panic!() };
    assert_eq!(end, ConsumeEnd::CancelledByBroker);
    for advice in ["consumer_timeout", "handler_timeout", "prefetch"] {
        assert!(end.to_string().contains(advice), "{end}");
    }
    consume(&link, &mut peer).await;
}

#[tokio::test]
async fn unavailable_queue_is_not_reported_as_missing() {
    let (link, mut peer) = Peer::dialled(false).await;
    for (text, exists) in [
        ("home node 'rabbit@a' of durable QUEUE is down or inaccessible", true),
        ("QUEUE process is stopped by supervisor", true),
        ("QUEUE has crashed and failed to restart", true),
        ("failed to perform operation on QUEUE due to timeout", true),
        ("failed to perform operation on QUEUE: its leader <0.1.0> may be stopping or...", true),
        ("no QUEUE", false),
    ] {
        let text = text.replace("QUEUE", "queue 'orders' in vhost '/'");
        let script = async {
            let channel = peer.open_channel().await;
            peer.hear((50, 10)).await;
            peer.say(&close(channel, 404, &format!("NOT_FOUND - {text}"))).await;
            peer.hear(CLOSE_OK).await;
        };
        let (result, ()) = tokio::join!(link.inspect_queue("orders"), script);
        let expected = if exists { Err(ErrorKind::Lost) } else { Ok(None) };
        assert_eq!(result.map_err(|error| error.kind()), expected, "{text}");
    }
}

#[tokio::test]
async fn content_header_larger_than_frame_max_is_delivered() {
    let (link, mut peer) = Peer::dialled(false).await;
    let (mut channel, number) = consume(&link, &mut peer).await;
    peer.say(&deliver(number, 1, false, 1_100_000)).await;
    let ConsumeEvent::Delivery(delivery) = next(&mut channel).await else { panic!() };
    assert_eq!(delivery.properties.headers.get("p").unwrap().as_str().unwrap().len(), 1_100_000);
}
