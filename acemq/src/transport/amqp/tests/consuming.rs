use std::assert_matches;

use super::*;
use crate::transport::{ConsumeEnd, Order};

/// Acknowledges all but the `kept` oldest messages at full speed and closes. Returns how many are
/// requeued. Behind a kept message, each ack has its own frame.
async fn requeued_after_close(
    url: &str,
    link: &Arc<dyn Link>,
    queue: &str,
    cancel: bool,
    kept: usize,
) -> u64 {
    const COUNT: usize = 10_000;
    let verdicts: Vec<_> =
        (0..COUNT).map(|number| send(link, message("", queue, &format!("m-{number}")))).collect();
    for pending in verdicts {
        verdict(pending).await.unwrap();
    }
    let consuming = dial(url).await;
    let mut channel = subscribe(&consuming, queue, 1000).await;
    let settler = channel.settler();
    let mut held = Vec::new();
    for number in 0..COUNT {
        let ConsumeEvent::Delivery(delivery) = next(&mut channel).await else { panic!("ended") };
        assert!(!delivery.redelivered);
        if cancel && number >= COUNT - 500 {
            held.push(delivery.tag);
        } else if number >= kept {
            assert!(settler.ack(delivery.tag));
        }
    }
    if cancel {
        channel.cancel().await.unwrap();
        for tag in held {
            assert!(settler.ack(tag));
        }
    }
    channel.close().await.unwrap();
    consuming.close().await;
    // The broker requeues once it notices that the channel has closed. The purge is ordered after
    // that in the queue's log.
    link.purge_queue(queue).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn acked_messages_are_not_redelivered_after_close() {
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        for cancel in [false, true] {
            let queue = declare(&link, quorum()).await;
            for kept in [0, 1, 2] {
                let back = requeued_after_close(&url, &link, &queue, cancel, kept).await;
                assert_eq!(back, kept as u64, "cancelled first: {cancel}");
            }
            link.delete_queue(&queue).await.unwrap();
        }
        link.close().await;
    }
}

/// Each ack has its own frame, because the oldest delivery stays unsettled.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn close_ordered_loses_no_ack_and_keeps_order() {
    const COUNT: usize = 1_200;
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        for (prefetch, has_standby, order) in [
            (24, false, Order::Required),
            (24, true, Order::Preferred),
            (500, false, Order::Preferred),
            (500, true, Order::SingleActive),
        ] {
            let mut arguments = quorum();
            arguments.insert("x-single-active-consumer".to_owned(), has_standby.into());
            let queue = declare(&link, arguments).await;
            let sent: Vec<_> = (0..COUNT)
                .map(|number| send(&link, message("", &queue, &number.to_string())))
                .collect();
            for pending in sent {
                verdict(pending).await.unwrap();
            }
            let mut channel = subscribe(&link, &queue, prefetch).await;
            let standby =
                if has_standby { Some(subscribe(&link, &queue, 0xffff).await) } else { None };
            let settler = channel.settler();
            for number in 0..COUNT / 2 {
                let ConsumeEvent::Delivery(delivery) = next(&mut channel).await else {
                    panic!("ended")
                };
                assert!(number == 0 || settler.ack(delivery.tag));
            }
            channel.close_ordered(order).await.unwrap();

            let mut successor = match standby {
                Some(standby) => standby,
                None => {
                    // A quorum queue learns of the close after the broker has confirmed it.
                    let is_free =
                        async || link.inspect_queue(&queue).await.unwrap().unwrap().consumers == 0;
                    testkit::eventually("the queue drops the consumer", BOUND, is_free).await;
                    subscribe(&link, &queue, 0xffff).await
                }
            };
            for number in [0].into_iter().chain(COUNT / 2..COUNT) {
                let ConsumeEvent::Delivery(delivery) = next(&mut successor).await else {
                    panic!("ended")
                };
                let id = delivery.properties.message_id.as_deref();
                assert_eq!(id, Some(&*number.to_string()), "{prefetch}, standby: {has_standby}");
            }
            link.delete_queue(&queue).await.unwrap();
        }
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn single_acks_reach_the_broker_without_further_traffic() {
    const PREFETCH: u16 = 64;
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        let queue = declare(&link, Headers::new()).await;
        let sent: Vec<_> =
            (0..PREFETCH * 2).map(|_| send(&link, message("", &queue, "m"))).collect();
        for pending in sent {
            verdict(pending).await.unwrap();
        }
        let mut channel = subscribe(&link, &queue, PREFETCH).await;
        for _ in 0..PREFETCH {
            next(&mut channel).await;
        }
        // The window is full, so each further delivery shows that one ack has arrived.
        for tag in 1..=PREFETCH {
            assert!(channel.settler().ack(tag.into()));
            assert_matches!(next(&mut channel).await, ConsumeEvent::Delivery(_));
        }
        channel.close().await.unwrap();
        link.delete_queue(&queue).await.unwrap();
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn deleted_queue_ends_only_its_consumer() {
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        let queue = declare(&link, Headers::new()).await;
        let other = declare(&link, Headers::new()).await;
        let mut channel = subscribe(&link, &queue, 1).await;
        let mut neighbour = subscribe(&link, &other, 1).await;
        link.delete_queue(&queue).await.unwrap();
        let end = next(&mut channel).await;
        assert_matches!(end, ConsumeEvent::Ended(ConsumeEnd::CancelledByBroker));
        channel.close().await.unwrap();
        verdict(send(&link, message("", &other, "m-1"))).await.unwrap();
        assert_matches!(next(&mut neighbour).await, ConsumeEvent::Delivery(_));
        neighbour.close().await.unwrap();
        link.delete_queue(&other).await.unwrap();
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn cancelled_consumer_drains_buffer_then_ends() {
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        let queue = declare(&link, Headers::new()).await;
        for number in 0..10 {
            verdict(send(&link, message("", &queue, &format!("m-{number}")))).await.unwrap();
        }
        let mut channel = subscribe(&link, &queue, 5).await;
        let ConsumeEvent::Delivery(first) = next(&mut channel).await else { panic!("ended") };
        channel.cancel().await.unwrap();
        let settler = channel.settler();
        assert!(settler.ack(first.tag));
        for _ in 1..5 {
            let ConsumeEvent::Delivery(delivery) = next(&mut channel).await else {
                panic!("ended")
            };
            assert!(settler.nack(delivery.tag, true));
        }
        let end = next(&mut channel).await;
        assert_matches!(end, ConsumeEvent::Ended(ConsumeEnd::Cancelled));
        assert!(settler.is_open());
        channel.close().await.unwrap();
        assert!(!settler.is_open());
        assert!(!settler.ack(first.tag));
        assert_eq!(link.purge_queue(&queue).await.unwrap(), 9);
        link.delete_queue(&queue).await.unwrap();
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn dropped_consumer_requeues_and_ignores_stale_acks() {
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        let queue = declare(&link, Headers::new()).await;
        verdict(send(&link, message("", &queue, "m-1"))).await.unwrap();
        let mut channel = subscribe(&link, &queue, 1).await;
        let ConsumeEvent::Delivery(held) = next(&mut channel).await else { panic!("ended") };
        let stale = channel.settler();
        drop(channel);
        testkit::eventually("the consumer is gone", BOUND, async || {
            link.inspect_queue(&queue).await.unwrap().unwrap().consumers == 0
        })
        .await;
        // The next channel gives the same tag to the same message.
        let mut channel = subscribe(&link, &queue, 1).await;
        let ConsumeEvent::Delivery(again) = next(&mut channel).await else { panic!("ended") };
        assert_eq!(again.tag, held.tag);
        assert!(again.redelivered);
        assert!(!stale.ack(held.tag));
        channel.close().await.unwrap();
        assert_eq!(link.purge_queue(&queue).await.unwrap(), 1);
        link.delete_queue(&queue).await.unwrap();
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn broker_channel_close_is_lost_with_reason() {
    for (_, url) in testkit::brokers() {
        let link = dial(&url).await;
        let queue = declare(&link, Headers::new()).await;
        let mut channel = subscribe(&link, &queue, 1).await;
        // An unknown tag gets the same error as a late ack.
        assert!(channel.settler().ack(42));
        let end = next(&mut channel).await;
        let ConsumeEvent::Ended(ConsumeEnd::Lost(reason)) = end else { panic!("{end:?}") };
        assert!(reason.contains("unknown delivery tag 42"), "{reason}");
        assert!(!channel.settler().is_open());
        channel.close().await.unwrap_err();
        link.delete_queue(&queue).await.unwrap();
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn channel_ids_are_reused_after_crossed_close() {
    for (_, url) in testkit::brokers() {
        let link = dial(&format!("{url}?channel_max=4")).await;
        let queue = declare(&link, Headers::new()).await;
        for _ in 0..20 {
            let channel = subscribe(&link, &queue, 1).await;
            // The broker closes the channel for the first, and the client for the second.
            channel.settler().ack(42);
            drop(channel);
        }
        link.delete_queue(&queue).await.unwrap();
        link.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn exclusive_consumer_blocks_second_consumer() {
    let url = testkit::amqp_url();
    let link = dial(&url).await;
    let queue = declare(&link, Headers::new()).await;
    let exclusive = Subscription {
        queue: queue.clone(),
        prefetch: 1,
        exclusive: true,
        arguments: Headers::new(),
    };
    let first = link.subscribe(exclusive.clone()).await.unwrap();
    let error = link.subscribe(exclusive).await.unwrap_err();
    assert_eq!(error.kind(), crate::error::ErrorKind::Refused, "{error:?}");
    assert_eq!(error.queue(), Some(&*queue));
    first.close().await.unwrap();
    link.delete_queue(&queue).await.unwrap();
    link.close().await;
}
