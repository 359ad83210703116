//! What replicas need in order to share partitions.

use acemq::PartitionedConsumer;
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

// promise: OR-11
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn cut_off_replica_hands_back_moved_partitions_until_it_recovers() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mq = acemq::connect(host.url()).await.unwrap();
    let handled = Log::default();
    let store = Remote::down();
    // It holds a prefetch when its partitions move.
    let slowly = async |handled: Log<Changed>, event: Message<Changed>| {
        sleep(Duration::from_millis(200)).await;
        record(handled, event).await
    };
    let router = Router::with_state(Arc::clone(&handled)).on(Changed::TYPE, slowly);
    let healthy = mq.subscribe("billing", router).partitions(8).await.unwrap();
    let cut_off = replica(&mq, "billing", &store, &handled).partitions(8).await.unwrap();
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
    for key in KEYS.chars() {
        let handled = handled.lock().unwrap();
        let numbers = handled.iter().filter(|event| event.0 == key).map(|event| event.1);
        assert_eq!(Vec::from_iter(numbers), Vec::from_iter(0..rounds), "key {key}");
    }
    store.recover();
    until_it_has(&mq, &cut_off, 4).await;
}
