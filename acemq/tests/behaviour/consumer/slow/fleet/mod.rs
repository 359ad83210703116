//! Three processes with default settings on one queue of RabbitMQ 4, which has a delivery limit.

mod processes;
mod replica;
mod skipping;

use acemq::Queue;
use futures_util::future::join_all;
use testkit::{Proxy, Signal};

use self::{
    processes::Fleet,
    replica::{CONFIG, Config, Kind, POISON, Step},
};
use crate::support::Broker;

const REPLICAS: usize = 3;

/// The test that runs a replica instead if it finds a replica's configuration.
fn replica_entry() -> String {
    let (_crate, module) = module_path!().split_once("::").unwrap();
    format!("{module}::retries_after_a_reconnect_cause_no_redelivery")
}

async fn on_rabbitmq_4(test: impl AsyncFnOnce(Broker)) {
    let broker = Broker::rabbitmq(testkit::amqp4_url());
    broker.run(|broker| test(broker)).await;
}

// promise: RT-7
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn retries_after_a_reconnect_cause_no_redelivery() {
    if let Ok(config) = std::env::var(CONFIG) {
        return replica::run(serde_json::from_str(&config).unwrap()).await;
    }
    on_rabbitmq_4(async |broker| {
        let config = Config { is_flaky: true, ..Config::default() };
        let mut fleet = Fleet::new(&broker, config, |queue| queue).await;
        let proxy = Proxy::in_front_of(&broker.url).await;
        fleet.config.url = proxy.url_for(&broker.url);
        // RabbitMQ nacks the first publishes to a quorum queue that several connections declare at
        // once, which repeats those handlers. So one replica declares the delay queue first.
        fleet.start(1).await;
        fleet.send(0..200).await;
        fleet.until_handled(200).await;
        fleet.start(REPLICAS - 1).await;
        proxy.reset();
        fleet.until("they reconnect", async |it| it.count(Step::Subscribed) == 2 * REPLICAS).await;

        fleet.send(200..10_000).await;
        fleet.until_handled(10_000).await;
        fleet.stop_all().await;
        assert_eq!((fleet.count(Step::Started), fleet.redeliveries()), (15_000, 0));
        assert_eq!(fleet.ready(&fleet.dead_letters()).await, 0);
    })
    .await;
}

/// Replaces a busy replica five times, and returns the overtaken messages and overlapping handlers.
async fn five_restarts(
    broker: &Broker,
    kind: Kind,
    (replicas, queue): (usize, fn(Queue) -> Queue),
    signal: Signal,
) -> (usize, usize) {
    let config = Config { kind, work_millis: 30, ..Config::default() };
    let mut fleet = Fleet::new(broker, config, queue).await;
    fleet.start(replicas).await;
    // A backlog for each restart, however long a replica takes to start.
    for restart in 0..5 {
        fleet.send(restart * 30..(restart + 1) * 30).await;
        let busy = fleet.until_busy().await;
        fleet.stop(busy, signal).await;
        fleet.start(1).await;
    }
    fleet.until_handled(150).await;
    fleet.stop_all().await;
    if signal == Signal::TERM && kind != Kind::Pika {
        assert_eq!(fleet.count(Step::Started), 150, "{kind:?} repeated a handler");
    }
    (fleet.overtaken(), fleet.overlaps())
}

async fn restarts_keep_order(broker: Broker, queue: (usize, fn(Queue) -> Queue)) {
    for signal in [Signal::TERM, Signal::KILL] {
        let run = |kind| five_restarts(&broker, kind, queue, signal);
        let (pika, plain, ordered) =
            tokio::join!(run(Kind::Pika), run(Kind::Plain), run(Kind::Ordered));
        for (kind, (overtaken, overlaps)) in [("plain", plain), ("ordered", ordered)] {
            assert!(
                overtaken <= pika.0,
                "{kind}, {signal:?}: {overtaken} overtaken, pika {pika:?}"
            );
            assert_eq!((overtaken, overlaps), (0, 0), "{kind}, {signal:?}");
        }
    }
}

// promise: RT-6
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn twelve_unrelated_crashes_dead_letter_nothing() {
    on_rabbitmq_4(async |broker| {
        let hang = tempfile::NamedTempFile::new().unwrap();
        let config = Config { hang_file: Some(hang.path().into()), ..Config::default() };
        let mut fleet = Fleet::new(&broker, config, |queue| queue).await;
        fleet.start(REPLICAS).await;
        // One message, so that it is running at every crash.
        fleet.send([1]).await;
        for _ in 0..12 {
            let busy = fleet.until_busy().await;
            fleet.stop(busy, Signal::KILL).await;
            fleet.start(1).await;
        }
        drop(hang);
        fleet.until_handled(1).await;
        fleet.stop_all().await;
        assert_eq!(fleet.count(Step::Started), 13);
        assert_eq!(fleet.ready(&fleet.dead_letters()).await, 0);
    })
    .await;
}

// promise: RT-6
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn poison_is_dead_lettered_alone_by_every_kind_of_consumer() {
    async fn run(broker: &Broker, kind: Kind) {
        let config = Config { kind, work_millis: 5, ..Config::default() };
        let mut fleet = Fleet::new(broker, config, |queue| queue).await;
        fleet.start(REPLICAS).await;
        fleet.send((0..10).chain([POISON]).chain(10..100)).await;
        fleet.until("it is dead-lettered", async |it| it.ready(&it.dead_letters()).await > 0).await;
        fleet.until_handled(100).await;

        let dead = fleet.mq.peek(fleet.dead_letters()).messages().await.unwrap();
        let dead: Vec<_> = dead.iter().map(|it| (&it.body()[..], it.reason().unwrap())).collect();
        let reason = "the process crashed 5 times while this message was in flight";
        assert_eq!(dead, [(POISON.to_string().as_bytes(), reason)], "{kind:?}");
        assert!(fleet.crashes < 20, "{kind:?}: {} crashes", fleet.crashes);
    }
    use Kind::{Batch, BatchInTransaction, Concurrent, Idempotent, Plain, Transaction};
    let kinds = [Plain, Concurrent, Idempotent, Batch, Transaction, BatchInTransaction];
    on_rabbitmq_4(async |broker| drop(join_all(kinds.map(|kind| run(&broker, kind))).await)).await;
}

/// Gives one replica the `poison` ahead of 30 healthy messages, which are in flight when it crashes.
async fn only_poison_is_dead_lettered(broker: &Broker, config: Config, poison: i32) {
    let kind = config.kind;
    let mut fleet = Fleet::new(broker, Config { work_millis: 50, ..config }, |queue| queue).await;
    fleet.send([poison].into_iter().chain(0..30)).await;
    fleet.start(1).await;
    let source = if kind == Kind::OnDeadLetter { ".failures" } else { "" };
    let last = format!("{}{source}.dlq", fleet.config.queue);
    let has_ended = async |it: &Fleet| {
        assert!(it.crashes < 25, "{kind:?}: the crashes do not end");
        // A crash just after the poison's copy can dead-letter the poison twice.
        if it.ready(&it.dead_letters()).await > 1 {
            let dead = it.mq.peek(it.dead_letters()).messages().await.unwrap();
            let healthy = dead.iter().filter(|letter| *letter.body() != poison.to_string());
            assert_eq!(healthy.count(), 0, "{kind:?} has dead-lettered healthy messages");
        }
        it.handled().len() == 30 && it.ready(&last).await > 0
    };
    fleet.until("all have ended", has_ended).await;
}

mod calls {
    use super::{super::crashes::lowest_crash_limit, *};

    async fn each_call(crash_limit: Option<u32>) {
        let kinds = [Kind::OnDeadLetter, Kind::Reader, Kind::ExitingReader, Kind::Forwarding];
        let configs = kinds.map(|kind| Config { kind, crash_limit, ..Config::default() });
        on_rabbitmq_4(async |broker| {
            join_all(configs.map(|it| only_poison_is_dead_lettered(&broker, it, POISON))).await;
        })
        .await;
    }

    // promise: RT-6
    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn poison_is_dead_lettered_alone_by_default() {
        each_call(None).await;
    }

    // promise: RT-6
    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn poison_is_dead_lettered_alone_at_lowest_crash_limit() {
        each_call(Some(lowest_crash_limit().await)).await;
    }

    // promise: RT-6
    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn crashes_of_only_the_second_handler_dead_letter_no_healthy_message() {
        let crash_limit = Some(lowest_crash_limit().await);
        let config = Config { kind: Kind::OnDeadLetter, crash_limit, ..Config::default() };
        on_rabbitmq_4(async |it| only_poison_is_dead_lettered(&it, config, -POISON).await).await;
    }
}

// promise: RT-3
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn unavailable_dlq_loses_and_blocks_nothing() {
    on_rabbitmq_4(async |broker| {
        let mut fleet = Fleet::new(&broker, Config::default(), |it| it.delivery_limit(3)).await;
        // It nacks every publish, like a classic queue whose node is down.
        let full = Queue::new(fleet.dead_letters()).classic().argument("x-max-length", 0);
        fleet.mq.delete_queue(&fleet.dead_letters()).await.unwrap();
        fleet.mq.declare_queue(&full.argument("x-overflow", "reject-publish")).await.unwrap();
        fleet.start(REPLICAS).await;
        fleet.send(-70..100).await;
        fleet.until_handled(100).await;
        fleet
            .until("they have outlasted the limit", async |it| it.count(Step::Started) > 450)
            .await;
        assert_eq!(fleet.redeliveries(), 0);

        // A restart ends the backoff, and declares the queue again.
        fleet.stop_all().await;
        fleet.mq.delete_queue(&fleet.dead_letters()).await.unwrap();
        fleet.start(REPLICAS).await;
        fleet
            .until("all are dead-lettered", async |it| it.ready(&it.dead_letters()).await == 70)
            .await;
        fleet.stop_all().await;
    })
    .await;
}

mod soak {
    use super::*;

    // promise: OR-6
    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn restarts_of_the_only_consumer_keep_order_like_pika() {
        on_rabbitmq_4(async |broker| restarts_keep_order(broker, (1, |queue| queue)).await).await;
    }

    // promise: OR-6
    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn restarts_of_a_single_active_consumer_keep_order_like_pika() {
        let queue = Queue::single_active_consumer;
        on_rabbitmq_4(async |broker| restarts_keep_order(broker, (REPLICAS, queue)).await).await;
    }
}
