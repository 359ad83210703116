//! A peer that stops responding at some step, or closes a channel.

use std::time::Instant;

use futures_util::future::join_all;

use super::{
    frame_races::consume,
    peer::{CANCEL, CANCEL_OK, CLOSE_OK, Peer, QOS, close, method},
    *,
};
use crate::{
    error::{ErrorKind, Result},
    transport::{BindTarget, BindingSpec, ConsumeEnd, LinkState},
};

/// Long enough for the steps that are answered, also on a busy machine.
const STEP: Duration = Duration::from_secs(3);

async fn dialled() -> (Arc<dyn Link>, Peer) {
    Peer::dialled_with(DialOptions { publishes: false, step_timeout: STEP, ..options() }).await
}

/// Asserts that the step fails at its timeout, and no later.
async fn times_out<T>(step: impl Future<Output = Result<T>>) {
    let start = Instant::now();
    let Err(error) = step.await else { panic!("nobody has answered") };
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    assert!(start.elapsed() < STEP * 3, "{:?}", start.elapsed());
}

#[tokio::test]
async fn each_subscribe_step_times_out() {
    // No reply to `channel.open`, `basic.qos` or `basic.consume`.
    join_all((0..3).map(async |answered| {
        let (link, mut peer) = dialled().await;
        let script = async {
            if answered > 0 {
                peer.open_channel().await;
            }
            if answered > 1 {
                peer.answer(QOS, &[]).await;
            }
        };
        let subscription = Subscription {
            queue: "orders".to_owned(),
            prefetch: 1,
            exclusive: false,
            arguments: Headers::new(),
        };
        tokio::join!(times_out(link.subscribe(subscription)), script);
    }))
    .await;
}

#[tokio::test]
async fn each_declare_and_inspect_step_times_out() {
    let cases = [false, true].into_iter().flat_map(|opened| (0..5).map(move |step| (opened, step)));
    join_all(cases.map(async |(opened, step)| {
        let (link, mut peer) = dialled().await;
        let script = async {
            if opened {
                peer.open_channel().await;
            }
        };
        let queue = QueueSpec {
            name: "orders".to_owned(),
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments: Headers::new(),
        };
        let binding = BindingSpec {
            target: BindTarget::Queue("orders".to_owned()),
            exchange: "events".to_owned(),
            routing_key: "key".to_owned(),
            arguments: Headers::new(),
        };
        let ask = async {
            match step {
                0 => times_out(link.declare_queue(&queue)).await,
                1 => times_out(link.bind(&binding)).await,
                2 => times_out(link.inspect_queue("orders")).await,
                3 => times_out(link.exchange_exists("events")).await,
                _ => times_out(link.purge_queue("orders")).await,
            }
        };
        tokio::join!(ask, script);
    }))
    .await;
}

#[tokio::test]
async fn each_running_consumer_step_times_out() {
    let changing = async {
        let (link, mut peer) = dialled().await;
        let (mut channel, _) = consume(&link, &mut peer).await;
        times_out(channel.set_prefetch(5)).await;
    };
    let pausing = async {
        let (link, mut peer) = dialled().await;
        let (mut channel, _) = consume(&link, &mut peer).await;
        times_out(channel.cancel()).await;
    };
    let resuming = async {
        let (link, mut peer) = dialled().await;
        let (mut channel, number) = consume(&link, &mut peer).await;
        let script = async {
            peer.hear(CANCEL).await;
            peer.say(&method(number, CANCEL_OK, &[0])).await;
            peer.answer(QOS, &[]).await;
        };
        tokio::join!(channel.cancel(), script).0.unwrap();
        times_out(channel.resume(5)).await;
    };
    let closing = async {
        let (link, mut peer) = dialled().await;
        let (channel, _) = consume(&link, &mut peer).await;
        let start = Instant::now();
        times_out(channel.close()).await;
        link.close().await;
        assert!(start.elapsed() < STEP * 5, "{:?}", start.elapsed());
    };
    tokio::join!(changing, pausing, resuming, closing);
}

#[tokio::test]
async fn broker_channel_close_ends_consumer_not_link() {
    let ack_timeout = "PRECONDITION_FAILED - delivery acknowledgement on channel 1 timed out. Timeout value used: 1800000 ms. This timeout value can be configured, see consumers doc guide to learn more";
    for (code, text, advice) in [
        (403, "ACCESS_REFUSED - access to queue 'orders' was refused", ""),
        (404, "NOT_FOUND - no queue 'orders'", ""),
        (405, "RESOURCE_LOCKED - cannot obtain exclusive access", ""),
        (406, "PRECONDITION_FAILED - unknown delivery tag 1", ""),
        (406, ack_timeout, "handler_timeout"),
    ] {
        let (link, mut peer) = Peer::dialled(false).await;
        let (mut channel, number) = consume(&link, &mut peer).await;
        let settler = channel.settler();
        assert!(settler.is_open());
        peer.say(&close(number, code, text)).await;
        peer.hear(CLOSE_OK).await;
        let event = next(&mut channel).await;
        let ConsumeEvent::Ended(ConsumeEnd::Lost(reason)) = event else { panic!("{event:?}") };
        assert!(reason.contains(text) && reason.contains(&code.to_string()), "{reason}");
        assert_eq!(reason.contains("handler_timeout"), !advice.is_empty(), "{reason}");
        // A late settlement is not written.
        assert!(!settler.is_open() && !settler.ack(1) && !settler.nack(1, true));
        assert_eq!(*link.state().borrow(), LinkState::Open);
        consume(&link, &mut peer).await;
    }
}
