//! What replicas need in order to share partitions.

use acemq::partition::PartitionedConsumer;
use testkit::{BrokerVersion, VirtualHost};

use super::{
    outages::{Remote, replica},
    *,
};

const KEYS: &str = "abcdefgh";

async fn start(url: &str) -> PartitionedConsumer {
    let mq = acemq::connect(url).await.unwrap();
    let subscribe = direct(&mq, "billing").consumer(|consumer| consumer.declare(false));
    subscribe.partitions(8).assume_no_delivery_limit().await.unwrap()
}

async fn declare(host: &VirtualHost) -> Client {
    let owner = acemq::connect(host.url()).await.unwrap();
    direct(&owner, "billing").partitions(8).await.unwrap().close().await.unwrap();
    owner
}

async fn slowly(handled: Log<Changed>, event: Message<Changed>) -> Handled {
    sleep(Duration::from_millis(200)).await;
    record(handled, event).await
}

fn assert_in_order(handled: &Log<Changed>, keys: impl IntoIterator<Item = char>, each: u32) {
    let handled = handled.lock().unwrap();
    for key in keys {
        let numbers = handled.iter().filter(|event| event.0 == key).map(|event| event.1);
        assert_eq!(Vec::from_iter(numbers), Vec::from_iter(0..each), "key {key}");
    }
}

/// Sends messages until the replica has handled some from this many partitions.
async fn until_it_has(owner: &Client, replica: &PartitionedConsumer, share: usize) {
    eventually("it has its share", 2 * SOON, async || {
        for key in KEYS.chars() {
            send_to(owner, "billing", Changed(key, 0)).await;
        }
        let partitions = (0..8).filter_map(|number| replica.partition(number));
        partitions.filter(|partition| partition.counters().acknowledged > 0).count() >= share
    })
    .await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn partitions_without_access_to_marker_warn_at_start_and_spread_once_granted() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let owner = declare(&host).await;
    let user = host.node().add_user().await;
    let url = host.url().replace("guest:guest", &format!("{user}:secret"));
    let grant =
        async |read: &str| host.ctl(&["set_permissions", &user, "^$", "^amq.default$", read]).await;
    let (log, _guard) = testkit::logs::of_this_thread();

    grant("^billing(?!.partitions)").await;
    let first = start(&url).await;
    assert_eq!(log.lines_with(&["WARN", "billing.partitions", "ACCESS_REFUSED"]).len(), 1);
    until_it_has(&owner, &first, 8).await;

    owner.delete_queue("billing.partitions").await.unwrap();
    grant("^billing").await;
    let second = start(&url).await;
    assert_eq!(log.lines_with(&["WARN", "billing.partitions", "NOT_FOUND"]).len(), 1);

    declare(&host).await;
    until_it_has(&owner, &second, 4).await;
    assert_eq!(log.lines_with(&["WARN", "billing.partitions"]).len(), 2);
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn partitions_spread_with_two_spare_channels_and_leave_the_marker_on_close() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let owner = declare(&host).await;
    // The partitions and the forwarder take nine.
    let url = format!("{}?channel_max=11", host.url());
    let replicas = [start(&url).await, start(&url).await];
    until_it_has(&owner, &replicas[1], 4).await;
    for replica in &replicas {
        assert_eq!(replica.counters().losses, 0);
        replica.close().await.unwrap();
    }
    eventually("no replica counts", SOON, async || {
        owner.inspect_queue("billing.partitions").await.unwrap().unwrap().consumers == 0
    })
    .await;
}

/// A client at an address of its own, because a process may run only one router on a queue.
async fn other_process(host: &VirtualHost) -> (Client, testkit::Proxy) {
    let proxy = testkit::Proxy::in_front_of(&host.url()).await;
    (acemq::connect(proxy.url_for(&host.url())).await.unwrap(), proxy)
}

// promise: OR-11
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn cut_off_replica_hands_back_moved_partitions_until_it_recovers() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mq = acemq::connect(host.url()).await.unwrap();
    let handled = Log::default();
    let store = Remote::down();
    // It holds a prefetch when its partitions move.
    let router = Router::with_state(Arc::clone(&handled)).on(Changed::TYPE, slowly);
    let healthy = mq.subscribe("billing", router).partitions(8).await.unwrap();
    let (other, _proxy) = other_process(&host).await;
    let cut_off = replica(&other, "billing", &store, &handled).partitions(8).await.unwrap();
    let mut rounds = 0;
    eventually("a partition has moved", SOON, async || {
        let sends = KEYS.chars().map(|key| send_to(&mq, "billing", Changed(key, rounds)));
        futures_util::future::join_all(sends).await;
        rounds += 1;
        cut_off.counters().in_flight > 0
    })
    .await;

    let is_done = async || healthy.counters().acknowledged == u64::from(8 * rounds);
    eventually("the healthy replica has handled all", 4 * SOON, is_done).await;
    assert_in_order(&handled, KEYS.chars(), rounds);
    store.recover();
    until_it_has(&mq, &cut_off, 4).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn backlog_of_few_keys_is_shared() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mq = acemq::connect(host.url()).await.unwrap();
    let handled = Log::default();
    let start = async || {
        let router = Router::with_state(Arc::clone(&handled)).on(Changed::TYPE, slowly);
        mq.subscribe("billing", router).partitions(8).await.unwrap()
    };
    let replicas = [start().await, start().await];
    let (keys, each) = (['a', 'b'], 80);
    for number in 0..each {
        for key in keys {
            send_to(&mq, "billing", Changed(key, number)).await;
        }
    }
    let is_done = async || handled.lock().unwrap().len() >= keys.len() * each as usize;
    eventually("all are handled", SOON, is_done).await;

    let partitions = (0..8).filter_map(|number| replicas[1].partition(number));
    assert_eq!(partitions.filter(|partition| partition.counters().acknowledged > 0).count(), 1);
    assert_in_order(&handled, keys, each);
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn partition_does_not_move_between_attempts_in_place() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mq = acemq::connect(host.url()).await.unwrap();
    let attempts = Log::default();
    let fail_once = async |attempts: Log<u32>, event: Message<Changed>| -> Handled {
        attempts.lock().unwrap().push(event.attempt());
        match event.attempt() {
            1 => Err(HandlerError::from("the bank is busy")),
            _ => Ok(()),
        }
    };
    let start = async || {
        let router = Router::with_state(Arc::clone(&attempts)).on(Changed::TYPE, fail_once);
        let retry = OnFailure::retry_in_place(2, Duration::from_secs(8));
        mq.subscribe("billing", router).on_failure(retry).partitions(2).await.unwrap()
    };
    let until_attempts = async |count| {
        eventually("they are tried", SOON, async || attempts.lock().unwrap().len() >= count).await;
    };
    let _first = start().await;
    for key in ['a', 'b'] {
        send_to(&mq, "billing", Changed(key, 0)).await;
    }
    until_attempts(2).await;
    let _second = start().await;
    until_attempts(4).await;
    assert_eq!(*attempts.lock().unwrap(), [1, 1, 2, 2]);
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn move_does_not_wait_for_unresponsive_dead_letter_queue() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mq = acemq::connect(host.url()).await.unwrap();
    // Unlike a subscription's, their dead-letter queues are classic.
    let partitions = mq.partitions("billing", 2).without_delivery_limit().await.unwrap();
    let start = async || partitions.consumer().start(accept).await.unwrap();
    let replicas = [start().await, start().await];
    let on_classic_queues = async |function: &str| {
        let code = format!(
            r#"[sys:{function}(Process) || Queue <- rabbit_amqqueue:list(<<"{}">>),
            Process <- [amqqueue:get_pid(Queue)], is_pid(Process)]."#,
            host.name()
        );
        host.node().ctl(&["eval", &code]).await;
    };
    let (log, _guard) = testkit::logs::of_this_thread();
    on_classic_queues("suspend").await;
    eventually("a partition has moved", SOON, async || {
        let events = [("a", &Changed('a', 0)), ("b", &Changed('b', 0))];
        partitions.publisher().send_all(events).await.unwrap();
        replicas[1].counters().acknowledged > 0
    })
    .await;
    on_classic_queues("resume").await;
    assert_eq!(log.lines_with(&["WARN", "not responding"]), [""; 0]);
}

mod soak {
    use std::sync::atomic::{AtomicU32, Ordering};

    use acemq::{Error, Json, codec::Decode};
    use bytes::Bytes;

    use super::*;

    /// Its store fails most calls for one key, so that a partition is always waiting, but never for long.
    #[derive(Clone, Default)]
    struct Overloaded(Arc<AtomicU32>);

    impl Decode<Changed> for Overloaded {
        fn accepts(&self, _: Option<&str>) -> bool {
            true
        }

        async fn decode(&self, body: Bytes, content_type: Option<&str>) -> acemq::Result<Changed> {
            let event: Changed = Json.decode(body, content_type).await?;
            if event.0 == 'a' && self.0.fetch_add(1, Ordering::Relaxed) % 6 < 5 {
                return Err(Error::new(ErrorKind::Store, "no connection is free"));
            }
            Ok(event)
        }
    }

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn replica_with_overloaded_store_gives_way() {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let (mq, _proxy) = other_process(&host).await;
        let router =
            Router::with_codec(Log::default(), Overloaded::default()).on(Changed::TYPE, record);
        let _overloaded = mq.subscribe("billing", router).partitions(8).await.unwrap();
        for number in 0..5 {
            let sends = KEYS.chars().map(|key| send_to(&mq, "billing", Changed(key, number)));
            futures_util::future::join_all(sends).await;
        }
        until_it_has(&mq, &start(&host.url()).await, 4).await;
    }

    // promise: OR-11
    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn cut_off_replica_hands_back_partitions_that_moved_twice() {
        third_replica_is_cut_off(25, false).await;
    }

    // promise: OR-11
    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn cut_off_replica_hands_back_partitions_after_another_has_left() {
        third_replica_is_cut_off(40, true).await;
    }

    async fn third_replica_is_cut_off(each: u32, first_leaves: bool) {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let mq = acemq::connect(host.url()).await.unwrap();
        let handled = Log::default();
        let job = async |handled: Log<Changed>, event: Message<Changed>| {
            sleep(Duration::from_secs(1)).await;
            record(handled, event).await
        };
        let healthy = async || {
            let router = Router::with_state(Arc::clone(&handled)).on(Changed::TYPE, job);
            mq.subscribe("billing", router).partitions(8).await.unwrap()
        };
        let [first, _second] = [healthy().await, healthy().await];
        let (other, _proxy) = other_process(&host).await;
        let cut_off =
            replica(&other, "billing", &Remote::down(), &handled).partitions(8).await.unwrap();
        for number in 0..each {
            let sends = KEYS.chars().map(|key| send_to(&mq, "billing", Changed(key, number)));
            futures_util::future::join_all(sends).await;
        }
        let has_moved = async || cut_off.counters().in_flight > 0;
        eventually("a partition reaches the third replica", SOON, has_moved).await;
        if first_leaves {
            first.close().await.unwrap();
        }
        let is_done = async || handled.lock().unwrap().len() >= KEYS.len() * each as usize;
        eventually("the healthy replicas have handled all", 2 * SOON, is_done).await;
        assert_in_order(&handled, KEYS.chars(), each);
    }

    // promise: OR-11
    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn store_outage_of_five_replicas_requeues_at_most_twice() {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        host.ctl(&["set_policy", "limit", r"^billing\.p\d$", r#"{"delivery-limit": 2}"#]).await;
        let mq = acemq::connect(host.url()).await.unwrap();
        let handled = Log::default();
        let store = Remote::down();
        let mut replicas = Vec::new();
        for _ in 0..5 {
            replicas.push(replica(&mq, "billing", &store, &handled).partitions(8).await.unwrap());
        }
        let (log, _guard) = testkit::logs::of_this_thread();
        for key in KEYS.chars() {
            send_to(&mq, "billing", Changed(key, 0)).await;
        }
        let are_kept = async || log.lines_with(&["keeping the queue"]).len() >= KEYS.len();
        eventually("all partitions have come to rest", 2 * SOON, are_kept).await;
        for partition in 0..8 {
            let dead = mq.inspect_queue(&format!("billing.p{partition}.dlq")).await.unwrap();
            assert_eq!(dead.unwrap().messages, 0);
        }
        store.recover();
        eventually("all are handled", SOON, async || handled.lock().unwrap().len() >= KEYS.len())
            .await;
        assert_in_order(&handled, KEYS.chars(), 1);
    }

    // promise: OR-11
    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn store_outage_among_idle_replicas_requeues_at_most_twice() {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let mq = acemq::connect(host.url()).await.unwrap();
        let handled = Log::default();
        let store = Remote::default();
        let mut replicas = Vec::new();
        for _ in 0..5 {
            replicas.push(replica(&mq, "billing", &store, &handled).partitions(8).await.unwrap());
        }
        let until_handled = async |count| {
            eventually("all are handled", SOON, async || handled.lock().unwrap().len() == count)
                .await;
            handled.lock().unwrap().clear();
        };
        eventually("the partitions have spread", SOON, async || {
            for key in KEYS.chars() {
                send_to(&mq, "billing", Changed(key, 0)).await;
            }
            until_handled(KEYS.len()).await;
            replicas[3].counters().acknowledged > 0
        })
        .await;
        host.ctl(&["set_policy", "limit", r"^billing\.p\d$", r#"{"delivery-limit": 2}"#]).await;
        let (log, _guard) = testkit::logs::of_this_thread();

        // With one message, most replicas do not notice the outage.
        store.fail();
        send_to(&mq, "billing", Changed('a', 1)).await;
        let is_kept = async || !log.lines_with(&["keeping the queue"]).is_empty();
        eventually("the partition comes to rest", 2 * SOON, is_kept).await;
        store.recover();
        until_handled(1).await;
    }
}
