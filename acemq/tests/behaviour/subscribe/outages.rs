//! Outages of a store behind a codec, for one replica or for all.

use std::{
    assert_matches,
    sync::atomic::{AtomicBool, Ordering},
};

use acemq::{
    Consumer, Error, Json,
    codec::Decode,
    consume::{ConsumerState, router::Plain},
};
use bytes::Bytes;

use super::*;

/// Decodes like a claim check, whose store can be unavailable.
#[derive(Clone, Default)]
pub(super) struct Remote(Arc<AtomicBool>);

impl Remote {
    pub(super) fn down() -> Self {
        Self(Arc::new(true.into()))
    }

    pub(super) fn fail(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    pub(super) fn recover(&self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

impl Decode<Changed> for Remote {
    fn accepts(&self, _: Option<&str>) -> bool {
        true
    }

    async fn decode(&self, body: Bytes, content_type: Option<&str>) -> acemq::Result<Changed> {
        if self.0.load(Ordering::SeqCst) {
            return Err(Error::new(ErrorKind::Store, "the bucket is unreachable"));
        }
        Json.decode(body, content_type).await
    }
}

pub(super) fn replica(
    mq: &Client,
    queue: &str,
    store: &Remote,
    handled: &Log<Changed>,
) -> Subscribe<Log<Changed>, Plain, Remote> {
    let first_attempt = async |handled: Log<Changed>, event: Message<Changed>| {
        assert_eq!(event.attempt(), 1);
        record(handled, event).await
    };
    let router = Router::with_codec(Arc::clone(handled), store.clone());
    mq.subscribe(queue, router.on(Changed::TYPE, first_attempt))
}

/// Starts three ordered replicas, of which the first is active, and sends more than their prefetch.
async fn fleet(
    broker: &Broker,
    declared: fn(&str) -> Queue,
    stores: &[Remote; 3],
    handled: &Log<Changed>,
) -> Vec<(Client, Consumer)> {
    let (queue, mut replicas) = (queue_on(broker), Vec::new());
    broker.client().await.declare_queue(&declared(&queue)).await.unwrap();
    for store in stores {
        let mq = broker.client().await;
        let mut subscribe = replica(&mq, &queue, store, handled).ordered().concurrency(4);
        if declared(&queue) != ordered(&queue) {
            subscribe = subscribe.consumer(|consumer| consumer.assume_dead_letter_policy());
        }
        let consumer = subscribe.await.unwrap();
        replicas.push((mq, consumer));
    }
    for event in deployed_events() {
        send_to(&replicas[0].0, &queue, event).await;
    }
    replicas
}

fn ordered(name: &str) -> Queue {
    Queue::new(name).ordered()
}

async fn assert_handled_in_order(handled: &Log<Changed>, within: Duration) {
    eventually("all are handled", within, async || handled.lock().unwrap().len() >= 60).await;
    let (mut handled, mut expected) = (handled.lock().unwrap(), Vec::from_iter(deployed_events()));
    handled.sort_by_key(|event| event.0);
    expected.sort_by_key(|event| event.0);
    assert_eq!(*handled, expected);
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_consumer_waits_without_using_an_attempt() {
    let ((_broker, mq), store, handled) = (client().await, Remote::down(), Log::default());
    for queue in ["plain", "batch", "by-payload"] {
        mq.declare_queue(&Queue::new(queue).dead_letters()).await.unwrap();
    }
    let consumer = |queue| mq.consumer::<Changed>(queue).codec(store.clone());
    let accept_all = async |_: Vec<Message<Changed>>| Ok(());
    let consumers = [
        replica(&mq, "subscription", &store, &handled).await.unwrap(),
        consumer("plain").start(accept).await.unwrap(),
        consumer("batch").batch(3, SOON).start(accept_all).await.unwrap(),
        consumer("by-payload")
            .assume_single_consumer()
            .ordered_by(|it| it.0.to_string())
            .start(accept)
            .await
            .unwrap(),
    ];
    for (consumer, number) in consumers.iter().flat_map(|it| [(it, 1), (it, 2), (it, 3)]) {
        send_to(&mq, consumer.queue(), Changed('a', number)).await;
    }
    sleep(HOUR / 3).await;
    for consumer in &consumers {
        let state = consumer.state();
        assert_matches!(state, ConsumerState::Waiting { .. }, "{}: {state:?}", consumer.queue());
    }
    store.recover();
    sleep(2 * SOON).await;
    for counters in consumers.iter().map(Consumer::counters) {
        assert_eq!((counters.acknowledged, counters.retried, counters.dead_lettered), (3, 0, 0));
    }
    assert_eq!(degradation(&mq).await, None);
}

// promise: OR-11
#[tokio::test(start_paused = true)]
async fn cut_off_replica_hands_over_within_30_seconds() {
    let broker = Broker::memory();
    let (stores, handled) =
        ([Remote::down(), Remote::default(), Remote::default()], Log::default());
    let replicas = fleet(&broker, ordered, &stores, &handled).await;
    assert_handled_in_order(&handled, Duration::from_secs(30)).await;
    let detail = degradation(&replicas[0].0).await.unwrap();
    assert!(detail.contains("the bucket is unreachable"), "{detail}");

    stores[0].recover();
    let is_back = async || replicas[0].1.state() == ConsumerState::Receiving;
    eventually("it stands by again", SOON, is_back).await;
    for (mq, _) in &replicas {
        mq.close().await.unwrap();
    }
}

// promise: OR-11
#[tokio::test(start_paused = true)]
async fn outage_of_all_replicas_requeues_once() {
    let (broker, stores) = (Broker::memory(), [(); 3].map(|()| Remote::down()));
    let handled = Log::default();
    let replicas = fleet(&broker, ordered, &stores, &handled).await;
    sleep(HOUR).await;
    let returned = replicas.iter().map(|(_, consumer)| consumer.counters().returned);
    assert_eq!(Vec::from_iter(returned), [2, 0, 0], "one for each key");
    stores[1].recover();
    assert_handled_in_order(&handled, Duration::from_secs(30)).await;
}

// promise: OR-11
#[tokio::test(start_paused = true)]
async fn hand_over_waits_until_no_redelivered_message_is_held() {
    let (broker, mq) = client().await;
    let (store, handled) = (Remote::default(), Log::default());
    let slow = async |_: Message<Changed>| -> Handled {
        sleep(SOON - Duration::from_secs(1)).await;
        Ok(())
    };
    let start = async || {
        let router = Router::with_codec((), store.clone()).on(Changed::TYPE, slow);
        mq.subscribe("billing", router).ordered().concurrency(2).await.unwrap()
    };
    let crashed = start().await;
    send_to(&mq, "billing", Changed('a', 1)).await;
    eventually("it is running", SOON, async || crashed.counters().in_flight == 1).await;
    drop(crashed);
    let active = start().await;
    eventually("it is redelivered", SOON, async || active.counters().in_flight == 1).await;
    let other = acemq::connect(broker.url()).await.unwrap();
    let _standby =
        replica(&other, "billing", &Remote::default(), &handled).ordered().await.unwrap();

    store.0.store(true, Ordering::SeqCst);
    send_to(&mq, "billing", Changed('b', 1)).await;
    sleep(SOON / 2).await;
    assert_eq!(active.counters().returned, 0);
    sleep(SOON).await;
    assert_eq!(*handled.lock().unwrap(), [Changed('b', 1)]);
}

#[tokio::test(start_paused = true)]
async fn queue_with_delivery_limit_is_not_handed_over() {
    let (stores, handled) =
        ([Remote::down(), Remote::default(), Remote::default()], Log::default());
    let (broker, limited) =
        (Broker::memory(), |name: &str| Queue::new(name).dead_letters().single_active_consumer());
    let replicas = fleet(&broker, limited, &stores, &handled).await;
    sleep(HOUR / 3).await;
    assert_eq!((handled.lock().unwrap().len(), replicas[0].1.counters().returned), (0, 0));
    stores[0].recover();
    assert_handled_in_order(&handled, SOON).await;
}

#[cfg(feature = "_all-tests")]
mod soak {
    use testkit::{BrokerVersion, VirtualHost, logs};

    use super::*;

    async fn outlasts_outage_of_all_replicas(broker: &Broker) {
        let (log, _guard) = logs::of_this_thread();
        let (stores, handled) = ([(); 3].map(|()| Remote::down()), Log::default());
        let replicas = fleet(broker, ordered, &stores, &handled).await;
        let has_left =
            async || replicas.iter().all(|(_, consumer)| consumer.counters().returned > 0);
        let is_kept = || !log.lines_with(&["WARN", "keeping the queue"]).is_empty();
        eventually("the hand-overs have ended", SOON, async || is_kept() || has_left().await).await;
        let dead_letters = format!("{}.dlq", replicas[0].1.queue());
        assert_eq!(replicas[0].0.inspect_queue(&dead_letters).await.unwrap().unwrap().messages, 0);
        stores.iter().for_each(Remote::recover);
        assert_handled_in_order(&handled, SOON).await;
    }

    // promise: OR-11
    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn outage_of_all_replicas_respects_policy_on_rabbitmq_4() {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        host.ctl(&["set_operator_policy", "limit", "^billing", r#"{"delivery-limit": 1}"#]).await;
        outlasts_outage_of_all_replicas(&Broker::rabbitmq(host.url())).await;
    }

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn outage_of_all_replicas_keeps_order_and_attempts_on_rabbitmq_3() {
        let broker = Broker::rabbitmq(testkit::amqp_url());
        broker.run(async |broker| outlasts_outage_of_all_replicas(&broker).await).await;
    }
}
