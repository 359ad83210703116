//! Partitions whose different ordering keys run together.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acemq::{
    Client, HandlerError, Message,
    partition::{PartitionedConsumer, Partitions},
};
use testkit::{Proxy, eventually};
use tokio::{sync::watch, time::timeout};

use super::{Log, key_of, number_of, partitions_of, payload};
use crate::{consumer::fixture::SOON, on_every_broker, on_every_rabbitmq, support::Broker};

const KEYS: u32 = 6;
const EACH: u32 = 5;

/// One partition, with each key's messages back to back.
async fn filled(broker: &Broker) -> (Client, Partitions) {
    let mq = broker.client().await;
    let orders = mq.partitions(partitions_of(broker, "orders", 1), 1).await.unwrap();
    let payloads: Vec<_> =
        (0..KEYS * EACH).map(|at| payload(&(at / EACH).to_string(), at % EACH)).collect();
    let publisher = orders.publisher::<String>();
    publisher
        .send_all(payloads.iter().map(|it| (key_of(it), it)).collect::<Vec<_>>())
        .await
        .unwrap();
    (mq, orders)
}

fn is_done(consumer: &PartitionedConsumer) -> bool {
    consumer.counters().acknowledged == u64::from(KEYS * EACH)
}

async fn finish(mq: Client, orders: &Partitions, consumer: &PartitionedConsumer) {
    eventually("all are handled", SOON, async || is_done(consumer)).await;
    consumer.close().await.unwrap();
    mq.delete_exchange(orders.name()).await.unwrap();
    mq.close().await.unwrap();
}

on_every_broker! {
    // promise: OR-8
    async fn concurrent_partition_keeps_each_key_in_order(broker: Broker) {
        let (mq, orders) = filled(&broker).await;
        let log = Log::default();
        let handler = {
            let log = log.clone();
            move |message| log.clone().handle(message)
        };
        let consumer = orders.consumer::<String>().concurrency(8).start(handler).await.unwrap();
        finish(mq, &orders, &consumer).await;
        log.in_order(KEYS, EACH);
        assert!(log.most_at_once() > 1);
    }

    // promise: OR-8
    async fn partition_batches_keep_each_key_in_order(broker: Broker) {
        let (mq, orders) = filled(&broker).await;
        let log = Log::default();
        let handler = {
            let log = log.clone();
            move |batch| log.clone().handle_batch(batch)
        };
        let batches = orders.consumer::<String>().batch(10, Duration::from_millis(50));
        let consumer = batches.start(handler).await.unwrap();
        finish(mq, &orders, &consumer).await;
        log.in_order(KEYS, EACH);
        assert!(log.most_at_once() > 1);
    }

    // promise: OR-2
    async fn failing_keys_halt_concurrent_partition_until_resume(broker: Broker) {
        let (mq, orders) = filled(&broker).await;
        let (log, fixed) = (Log::default(), Arc::new(AtomicBool::new(false)));
        let handler = {
            let (log, fixed) = (log.clone(), Arc::clone(&fixed));
            move |message: Message<String>| {
                let fails = number_of(message.payload()) == 2 && !fixed.load(Ordering::SeqCst);
                let log = log.clone();
                async move {
                    if fails {
                        return Err(HandlerError::from("out of stock"));
                    }
                    log.handle(message).await
                }
            }
        };
        let consumer = orders.consumer::<String>().concurrency(8).start(handler).await.unwrap();
        eventually("it has halted", SOON, async || !consumer.halted().is_empty()).await;
        assert!(log.handled().iter().all(|it| number_of(it) < 2), "{:?}", log.handled());

        // These resumes race with the next halts, which must not leave a key behind.
        let resuming = async {
            for turn in 0.. {
                fixed.store(turn >= 5, Ordering::SeqCst);
                consumer.partition(0).unwrap().resume().await.unwrap();
                if is_done(&consumer) {
                    break;
                }
                tokio::task::yield_now().await;
            }
        };
        timeout(SOON, resuming).await.expect("it is stuck");
        finish(mq, &orders, &consumer).await;
        log.in_order(KEYS, EACH);
    }
}

/// How far the test of a resume during a close has come.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Stage {
    Started,
    FirstFails,
    SecondFails,
    Fixed,
    Resubscribed,
}

on_every_rabbitmq! {
    // promise: OR-2
    async fn resume_while_channel_closes_repeats_no_effect(broker: Broker) {
        let mut proxy = Proxy::in_front_of(&broker.url).await;
        let mq = acemq::connect(proxy.url_for(&broker.url)).await.unwrap();
        let orders = mq.partitions(partitions_of(&broker, "orders", 1), 1).await.unwrap();
        for key in ["first", "second"] {
            orders.publisher::<String>().send(key, &payload(key, 0)).await.unwrap();
        }
        let (log, (stage, stages)) = (Log::default(), watch::channel(Stage::Started));
        let handler = {
            let log = log.clone();
            move |message: Message<String>| {
                let (log, mut stages) = (log.clone(), stages.clone());
                async move {
                    let is_fixed = *stages.borrow() >= Stage::Fixed;
                    let (end, result) = match key_of(message.payload()) {
                        _ if is_fixed => (Stage::Resubscribed, log.handle(message).await),
                        "first" => (Stage::FirstFails, Err("out of stock".into())),
                        _ => (Stage::SecondFails, Err("out of stock".into())),
                    };
                    stages.wait_for(|stage| *stage >= end).await.unwrap();
                    result
                }
            }
        };
        let consumer = orders.consumer::<String>().concurrency(2).start(handler).await.unwrap();
        let partition = consumer.partition(0).unwrap();
        eventually("both run", SOON, async || partition.counters().in_flight == 2).await;
        proxy.stall();
        stage.send_replace(Stage::FirstFails);
        let is_closing =
            async || partition.counters().in_flight == 1 && partition.halted().is_empty();
        eventually("the partition waits for its last handler", SOON, is_closing).await;
        stage.send_replace(Stage::SecondFails);
        let waits_for_broker = async || !partition.halted().is_empty() && proxy.under_way() > 0;
        eventually("the close waits for the broker", SOON, waits_for_broker).await;

        stage.send_replace(Stage::Fixed);
        let (resumed, ()) = tokio::join!(biased; partition.resume(), proxy.restore());
        resumed.unwrap();
        stage.send_replace(Stage::Resubscribed);
        eventually("both are handled", SOON, async || consumer.counters().acknowledged == 2).await;
        assert_eq!((log.numbers("first"), log.numbers("second")), (vec![0], vec![0]));
        mq.delete_exchange(orders.name()).await.unwrap();
        mq.close().await.unwrap();
    }
}
