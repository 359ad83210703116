//! Subscriptions with partitions.

use std::{any::Any, collections::VecDeque, sync::Arc, time::Duration};

use acemq::{
    Client, ErrorKind, Event, HandlerError, Message, Subscribe, consume::Router,
    idempotency::MemoryIdempotencyStore, topology::Overflow,
};
use testkit::eventually;
use tokio::time::sleep;

use super::{Changed, HOUR, Handled, Log, SOON, client, degradation, direct, record, send_to};
use crate::{on_every_broker, ordered::partitions_of, support::Broker};

const KEYS: &str = "abcdefghijklmnopqrstuvwxyzABCDEF";

fn recording(mq: &Client, queue: &str, handled: &Log<Changed>) -> Subscribe<Log<Changed>> {
    mq.subscribe(queue, Router::with_state(Arc::clone(handled)).on(Changed::TYPE, record))
}

async fn send_round(mq: &Client, queue: &str, number: u32) {
    let sends = KEYS.chars().map(|key| send_to(mq, queue, Changed(key, number)));
    futures_util::future::join_all(sends).await;
}

async fn assert_in_order(handled: &Log<Changed>, rounds: u32) {
    let all = KEYS.len() * rounds as usize;
    eventually("all are handled", SOON, async || handled.lock().unwrap().len() >= all).await;
    let handled = handled.lock().unwrap();
    for key in KEYS.chars() {
        let numbers = handled.iter().filter(|event| event.0 == key).map(|event| event.1);
        assert_eq!(Vec::from_iter(numbers), Vec::from_iter(0..rounds), "key {key}");
    }
}

async fn until_ready(mq: &Client, queue: &str, messages: u64) {
    let has_them = async || mq.inspect_queue(queue).await.unwrap().unwrap().messages >= messages;
    eventually(&format!("{queue} has {messages} messages"), SOON, has_them).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn forwarding_keeps_properties_but_the_user_id() {
    let test = async |broker: Broker| {
        let mq = broker.client().await;
        let queue = partitions_of(&broker, "billing", 1);
        let seen = Log::default();
        let keep = async |seen: Log<Message<Changed>>, event: Message<Changed>| -> Handled {
            seen.lock().unwrap().push(event);
            Ok(())
        };
        let subscribe =
            || mq.subscribe(&*queue, Router::with_state(Arc::clone(&seen)).on(Changed::TYPE, keep));
        let receive = async || {
            let send = mq.send_to_queue(&queue, &Changed('a', 0)).message_type(Changed::TYPE);
            let send = send.id("o-1").correlation_id("c-1").reply_to("replies").app_id("shop");
            send.priority(7).expiration(HOUR).user_id("guest").await.unwrap();
            eventually("it arrives", SOON, async || !seen.lock().unwrap().is_empty()).await;
            seen.lock().unwrap().remove(0).properties().clone()
        };
        let ordered = subscribe().ordered().await.unwrap();
        let direct = receive().await;
        ordered.close().await.unwrap();
        let _partitioned = subscribe().partitions(1).await.unwrap();
        let forwarded = receive().await;
        assert_eq!(forwarded.app_id(), direct.app_id());
        assert_eq!(forwarded.content_type(), direct.content_type());
        assert_eq!(forwarded.correlation_id(), direct.correlation_id());
        assert_eq!(forwarded.expiration(), direct.expiration());
        assert_eq!(forwarded.message_id(), direct.message_id());
        assert_eq!(forwarded.message_type(), direct.message_type());
        assert_eq!(forwarded.priority(), direct.priority());
        assert_eq!(forwarded.reply_to(), direct.reply_to());
        assert_eq!((direct.user_id(), forwarded.user_id()), (Some("guest"), None));
        mq.close().await.unwrap();
    };
    Broker::rabbitmq(testkit::amqp4_url()).run(test).await;
}

on_every_broker! {
    async fn message_expires_while_it_waits_in_its_partition(broker: Broker) {
        let mq = broker.client().await;
        let queue = partitions_of(&broker, "billing", 1);
        let consumer = direct(&mq, &queue).partitions(1).await.unwrap();
        consumer.partition(0).unwrap().pause().await.unwrap();
        let send = mq.send_to_queue(&queue, &Changed('a', 0)).ordering_key("a");
        send.expiration(Duration::from_secs(2)).await.unwrap();
        until_ready(&mq, &format!("{queue}.p0.dlq"), 1).await;
        mq.close().await.unwrap();
    }

    async fn declared_ttl_applies_in_each_partition(broker: Broker) {
        let mq = broker.client().await;
        let queue = partitions_of(&broker, "billing", 1);
        let subscribe = direct(&mq, &queue).queue(|queue| queue.message_ttl(Duration::from_secs(2)));
        let consumer = subscribe.partitions(1).await.unwrap();
        consumer.partition(0).unwrap().pause().await.unwrap();
        send_to(&mq, &queue, Changed('a', 0)).await;
        until_ready(&mq, &format!("{queue}.p0.dlq"), 1).await;
        mq.close().await.unwrap();
    }

    async fn full_partition_holds_up_the_forwarder_and_loses_nothing(broker: Broker) {
        let mq = broker.client().await;
        let queue = partitions_of(&broker, "billing", 1);
        let handled = Log::default();
        let subscribe = recording(&mq, &queue, &handled)
            .queue(|queue| queue.max_length(50).overflow(Overflow::RejectPublish));
        let consumer = subscribe.partitions(1).await.unwrap();
        consumer.partition(0).unwrap().pause().await.unwrap();
        for round in 0..3 {
            send_round(&mq, &queue, round).await;
            until_ready(&mq, &format!("{queue}.p0"), u64::from(round + 1).min(2) * 25).await;
        }
        let is_reported = async || mq.health().await.to_string().contains("cannot forward");
        eventually("health names the partition", SOON, is_reported).await;
        consumer.partition(0).unwrap().resume().await.unwrap();
        assert_in_order(&handled, 3).await;
        mq.close().await.unwrap();
    }

    async fn rolling_deploy_moves_live_queue_to_partitions_in_order(broker: Broker) {
        let (publisher, queue) = (broker.client().await, partitions_of(&broker, "billing", 6));
        let (handled, store) = (Log::default(), MemoryIdempotencyStore::new());
        let mut replicas = VecDeque::<(Client, Box<dyn Any + Send + Sync>)>::new();
        // Three replicas start without partitions, and are then replaced twice.
        for round in 0..9 {
            let deploy = async {
                let (mq, store) = (broker.client().await, store.clone());
                let subscribe = recording(&mq, &queue, &handled).concurrency(4);
                let subscribe = subscribe.consumer(|consumer| consumer.idempotent(store));
                replicas.push_back(match round {
                    0..3 => (mq, Box::new(subscribe.ordered().await.unwrap())),
                    _ => (mq, Box::new(subscribe.partitions(6).await.unwrap())),
                });
                if round >= 3 {
                    let (old, _consumer) = replicas.pop_front().unwrap();
                    old.close().await.unwrap();
                }
            };
            if round == 0 {
                deploy.await;
            } else {
                tokio::join!(deploy, send_round(&publisher, &queue, round - 1));
            }
        }
        assert_in_order(&handled, 8).await;
        for (mq, _consumer) in replicas {
            mq.close().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn replicas_share_the_partitions_on_rabbitmq_4() {
    let broker = Broker::rabbitmq(testkit::amqp4_url());
    let test = async |broker: Broker| {
        let (mq, queue) = (broker.client().await, partitions_of(&broker, "billing", 8));
        let (handled, mut replicas) = (Log::default(), Vec::new());
        for _ in 0..3 {
            replicas.push(recording(&mq, &queue, &handled).partitions(8).await.unwrap());
        }
        let acks = || replicas.iter().map(|replica| replica.counters().acknowledged);
        let mut rounds = 0;
        eventually("every replica works", SOON, async || {
            send_round(&mq, &queue, rounds).await;
            rounds += 1;
            assert_in_order(&handled, rounds).await;
            acks().all(|acks| acks > 0)
        })
        .await;
        mq.close().await.unwrap();
        assert_eq!(acks().sum::<u64>(), KEYS.len() as u64 * u64::from(rounds));
    };
    broker.run(test).await;
}

#[tokio::test(start_paused = true)]
async fn handler_sees_the_same_message_and_duplicates_as_without_partitions() {
    let (_broker, mq) = client().await;
    let (seen, store) = (Log::default(), MemoryIdempotencyStore::new());
    let describe = async |seen: Log<String>, event: Message<Changed>| -> Handled {
        let route = [event.queue(), event.exchange(), event.routing_key()];
        let (key, tenant) = (event.envelope().ordering_key(), event.envelope().headers());
        seen.lock().unwrap().push(format!("{route:?} {key:?} {tenant:?} {}", event.attempt()));
        Ok(())
    };
    let subscribe = || {
        let (router, store) = (Router::with_state(Arc::clone(&seen)), store.clone());
        mq.subscribe("billing", router.on_event(describe)).consumer(|it| it.idempotent(store))
    };
    let send = async |id| {
        mq.send(&Changed('a', 1)).id(id).header("tenant", "t-1").await.unwrap();
        sleep(SOON).await;
    };
    let before = subscribe().ordered().await.unwrap();
    send("first").await;
    before.close().await.unwrap();
    let after = subscribe().partitions(4).await.unwrap();
    send("first").await;
    send("second").await;
    assert_eq!(after.counters().duplicates, 1);
    let seen = seen.lock().unwrap();
    assert_eq!(*seen, [seen[0].clone(), seen[0].clone()]);
}

#[tokio::test(start_paused = true)]
async fn failing_key_is_held_and_does_not_stop_other_partitions() {
    let (_broker, mq) = client().await;
    let handled = Log::default();
    let fail = async |handled: Log<Changed>, event: Message<Changed>| match event.payload() {
        Changed('a', _) => Err(HandlerError::from("no stock")),
        _ => record(handled, event).await,
    };
    let router = Router::with_state(Arc::clone(&handled)).on_event(fail);
    let consumer = mq.subscribe("billing", router).partitions(2).await.unwrap();
    // More than the prefetch, which would stop a single queue.
    for number in 0..50 {
        mq.send(&Changed('a', number)).await.unwrap();
    }
    mq.send(&Changed('b', 0)).await.unwrap();
    sleep(HOUR).await;
    assert_eq!(*handled.lock().unwrap(), [Changed('b', 0)]);
    assert!(degradation(&mq).await.unwrap().contains("no stock"));
    assert_eq!(consumer.counters().dead_lettered, 0);
}

#[tokio::test(start_paused = true)]
async fn message_for_missing_partition_waits_in_order() {
    let (_broker, mq) = client().await;
    let handled = Log::default();
    let _consumer = recording(&mq, "billing", &handled).partitions(1).await.unwrap();
    mq.delete_queue("billing.p0").await.unwrap();
    for number in 0..2 {
        send_round(&mq, "billing", number).await;
    }
    sleep(SOON).await;
    assert!(mq.health().await.to_string().contains("cannot forward it to partition"));
    let _restarted = recording(&mq, "billing", &handled).partitions(1).await.unwrap();
    assert_in_order(&handled, 2).await;
}

#[tokio::test(start_paused = true)]
async fn drained_partitions_can_be_removed_and_added_with_another_count() {
    let (_broker, mq) = client().await;
    let handled = Log::default();
    let partitioned = recording(&mq, "billing", &handled).partitions(2).await.unwrap();
    send_round(&mq, "billing", 0).await;
    assert_in_order(&handled, 1).await;

    let single = recording(&mq, "billing", &handled).ordered().await.unwrap();
    partitioned.close().await.unwrap();
    for queue in ["billing.p0", "billing.p1", "billing.partitions"] {
        mq.delete_queue(queue).await.unwrap();
    }
    send_round(&mq, "billing", 1).await;

    let _partitioned = recording(&mq, "billing", &handled).partitions(3).await.unwrap();
    single.close().await.unwrap();
    send_round(&mq, "billing", 2).await;
    assert_in_order(&handled, 3).await;
}

#[tokio::test(start_paused = true)]
async fn closed_consumer_stops_forwarding() {
    let (broker, mq) = client().await;
    direct(&mq, "billing").partitions(2).await.unwrap().close().await.unwrap();
    send_to(&mq, "billing", Changed('a', 0)).await;
    sleep(SOON).await;
    assert_eq!(broker.queue("billing").unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn invalid_changed_or_missing_partitions_are_refused() {
    let (_broker, mq) = client().await;
    let kind = |started: acemq::Result<_>| started.map(drop).unwrap_err().kind();
    let undeclared = || direct(&mq, "billing").consumer(|consumer| consumer.declare(false));
    assert_eq!(kind(direct(&mq, "billing").partitions(0).await), ErrorKind::Config);
    assert!(mq.inspect_queue("billing").await.unwrap().is_none());
    assert_eq!(kind(undeclared().partitions(4).await), ErrorKind::NotFound);

    let (log, _guard) = testkit::logs::of_this_thread();
    let _declared = direct(&mq, "billing").partitions(4).await.unwrap();
    let _assumed = undeclared().partitions(4).assume_no_delivery_limit().await.unwrap();
    assert_eq!(log.lines_with(&["WARN"]), [""; 0]);
    let _unchecked = undeclared().partitions(4).await.unwrap();
    assert_eq!(log.lines_with(&["WARN", "assume_no_delivery_limit"]).len(), 1);
    for subscribe in [direct(&mq, "billing"), undeclared()] {
        assert_eq!(kind(subscribe.partitions(8).await), ErrorKind::Conflict);
    }
}

on_every_broker! {
    async fn batches_keep_each_key_in_order_in_its_partition(broker: Broker) {
        let mq = broker.client().await;
        let queue = partitions_of(&broker, "billing", 2);
        let (handled, sizes) = (Log::default(), Log::default());
        let record_all = async |logs: (Log<Changed>, Log<usize>), batch: Vec<Message<Changed>>| -> Handled {
            logs.1.lock().unwrap().push(batch.len());
            logs.0.lock().unwrap().extend(batch.into_iter().map(Message::into_payload));
            Ok(())
        };
        let router = Router::with_state((Arc::clone(&handled), Arc::clone(&sizes)));
        let subscribe = mq.subscribe(&*queue, router.on(Changed::TYPE, record_all));
        let _consumer = subscribe.partitions(2).batch(8, Duration::from_millis(200)).await.unwrap();
        for round in 0..3 {
            send_round(&mq, &queue, round).await;
        }
        assert_in_order(&handled, 3).await;
        assert!(sizes.lock().unwrap().iter().any(|size| *size > 1), "{sizes:?}");
        mq.close().await.unwrap();
    }
}
