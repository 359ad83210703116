//! Consumers that are ordered by the envelope's key.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acemq::{HandlerError, Message};
use futures_util::future::try_join_all;
use testkit::eventually;
use tokio::sync::mpsc::unbounded_channel;

use super::{Log, key_of, payload};
use crate::{
    consumer::fixture::{Fixture, SOON, next, settled},
    on_every_broker,
    support::Broker,
};

/// Sends each key's messages back to back, so that an unordered consumer would overlap them.
async fn send_bursts(fixture: &Fixture, keys: u32, each: u32) {
    let burst = async |key: u32| {
        for number in 0..each {
            let payload = payload(&key.to_string(), number);
            let send = fixture.mq.send_to_queue(&fixture.queue, &payload);
            send.ordering_key(key_of(&payload)).await?;
        }
        Ok::<_, acemq::Error>(())
    };
    try_join_all((0..keys).map(burst)).await.unwrap();
}

on_every_broker! {
    // promise: OR-8
    async fn same_ordering_key_runs_in_order_and_others_concurrently(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_bursts(&fixture, 4, 12).await;
        let log = Log::default();
        let handler = {
            let log = log.clone();
            move |message| log.clone().handle(message)
        };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(16);
        let consumer = builder.assume_single_consumer().ordered_by_key().start(handler).await.unwrap();
        settled(&consumer, 48).await;
        log.in_order(4, 12);
        assert!(log.most_at_once() > 1);
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-8
    async fn batches_mix_ordering_keys_and_keep_each_in_order(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_bursts(&fixture, 6, 8).await;
        let log = Log::default();
        let handler = {
            let log = log.clone();
            move |batch| log.clone().handle_batch(batch)
        };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(2);
        let batches = builder.assume_single_consumer().ordered_by_key().batch(10, Duration::from_millis(50));
        let consumer = batches.start(handler).await.unwrap();
        settled(&consumer, 48).await;
        log.in_order(6, 8);
        // Two batches of one message each would reach only 2.
        assert!(log.most_at_once() > 2, "{}", log.most_at_once());
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-8
    async fn messages_without_key_share_empty_key(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        for number in 0..3 {
            fixture.send(&payload("none", number)).await;
        }
        send_bursts(&fixture, 1, 3).await;
        let (log, fixed) = (Log::default(), Arc::new(AtomicBool::new(false)));
        let handler = {
            let (log, fixed) = (log.clone(), Arc::clone(&fixed));
            move |message: Message<String>| {
                let fails = message.payload() == "none:1" && !fixed.load(Ordering::SeqCst);
                let log = log.clone();
                async move {
                    log.handle(message).await?;
                    if fails { Err(HandlerError::from("out of stock")) } else { Ok(()) }
                }
            }
        };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(4);
        let consumer = builder.assume_single_consumer().ordered_by_key().start(handler).await.unwrap();
        settled(&consumer, 4).await;
        eventually("the empty key halts", SOON, async || !consumer.halted().is_empty()).await;
        let halted = consumer.halted();
        assert_eq!((halted.len(), &*halted[0].key, halted[0].held), (1, "", 2));

        fixed.store(true, Ordering::SeqCst);
        assert!(consumer.resume_key(""));
        settled(&consumer, 6).await;
        assert_eq!(log.numbers("none"), [0, 1, 1, 2]);
        log.in_order(1, 3);
        assert_eq!(fixture.ready(&fixture.dead_letters()).await, 0);
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn batch_keeps_filling_while_few_messages_wait_behind_its_keys() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let (sizes, mut seen) = unbounded_channel();
    let handler = move |batch: Vec<Message<String>>| {
        sizes.send(batch.len()).unwrap();
        std::future::ready(Ok(()))
    };
    let builder =
        fixture.mq.consumer::<String>(&*fixture.queue).assume_single_consumer().ordered_by_key();
    let _consumer = builder.batch(4, Duration::from_secs(3_600)).start(handler).await.unwrap();
    for key in ["a", "b", "a", "c", "d"] {
        fixture.mq.send_to_queue(&fixture.queue, "event").ordering_key(key).await.unwrap();
        // The paused clock advances only when the consumer has seen the message.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(next(&mut seen).await, 4);
}
