//! The CLI does not reorder an ordered queue, and `doctor` finds the setups that would.

use acemq::{HandlerError, Message, Queue, consume::Router};
use lapin::{
    Channel, Connection,
    types::{AMQPValue, FieldTable},
};
use serde_json::{Value, json};
use testkit::{BrokerVersion, OwnBroker, VirtualHost, eventually};

use super::{PATIENCE, Site, column, on_every_site};
use crate::support::Run as _;

fn ordered(name: &str) -> Queue {
    Queue::new(name).single_active_consumer().argument("x-delivery-limit", i32::MAX)
}

async fn subscribe(
    connection: &Connection,
    queue: &str,
    prefetch: u16,
    is_ordered: bool,
) -> (Channel, lapin::Consumer) {
    let channel = connection.create_channel().await.expect("a channel");
    channel.basic_qos(prefetch, Default::default()).await.expect("a prefetch");
    let mut arguments = FieldTable::default();
    if is_ordered {
        arguments.insert("x-acemq-ordered".into(), AMQPValue::Boolean(true));
        arguments.insert("x-priority".into(), AMQPValue::LongInt(1));
    }
    let consumer = channel.basic_consume(queue.into(), "".into(), Default::default(), arguments);
    let consumer = consumer.await.expect("a consumer");
    (channel, consumer)
}

/// Leaves the messages 1 to 5 as a halted consumer returns them.
async fn halt(site: &Site, queue: &str) {
    let declared = ordered(queue).dead_letter_exchange("amq.direct");
    site.mq.declare_queue(&declared).await.expect("the queue");
    site.mq.publisher::<u32>("", queue).send_all(&[1, 2, 3, 4, 5]).await.expect("sent");
    let connection = Connection::connect(&site.url, Default::default()).await.expect("connected");
    let _halted = subscribe(&connection, queue, 20, true).await;
    site.holds(queue, 0).await;
    connection.close(200, "OK".into()).await.expect("closed");
    site.holds(queue, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn ordered_queue_is_read_only_with_allow_reorder() {
    on_every_site(async |site| {
        // AMQP does not reveal the arguments of the second.
        for queue in ["ledger", "台帳"].map(testkit::unique) {
            halt(site, &queue).await;
            for command in [
                "consume --peek --count 1",
                "dlq show --exact",
                "dlq export --exact",
                "dlq discard --exact --position 2",
                "dlq replay --exact --to QUEUE --rate 1",
            ] {
                site.fails(2, &format!("{command} {queue} --force"), "--allow-reorder");
            }
            site.ends(0, &format!("dlq discard {queue} --exact --force --dry-run --limit 1"));
            let taken = site.json(0, &format!("consume {queue} --count 4"));
            assert_eq!(column(&taken, "body"), json!([1, 2, 3, 4]));
            let peek = format!("consume {queue} --peek --force --allow-reorder");
            assert_eq!(column(&site.json(0, &peek), "body"), json!([5]));
            site.mq.delete_queue(&queue).await.unwrap();
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn stopped_consume_returns_no_message_to_ordered_queue() {
    on_every_site(async |site| {
        let queue = testkit::unique("ledger");
        halt(site, &queue).await;
        let mut taken = site.json(0, &format!("consume {queue} --prefetch 2 --timeout 1ms"));
        taken.extend(site.json(0, &format!("consume {queue}")));
        assert_eq!(column(&taken, "body"), json!([1, 2, 3, 4, 5]));
        site.mq.delete_queue(&queue).await.unwrap();
    })
    .await;
}

/// Waits until the ordering check reports exactly these texts, and returns its findings.
pub(super) async fn reported(site: &Site, queues: &str, texts: &[&str]) -> Vec<Value> {
    let mut findings = Vec::new();
    eventually(&format!("doctor reports {texts:?}"), PATIENCE, async || {
        findings = site.command(&format!("doctor {queues} --json")).ended().objects();
        findings.retain(|it| it["check"] == "ordering");
        let found = findings.iter().map(|it| format!("{} {}", it["status"], it["message"]));
        findings.len() == texts.len()
            && found.zip(texts).all(|(it, text)| it.replace('"', "").starts_with(text))
    })
    .await;
    findings
}

pub(super) async fn assert_printed_policy_lifts_delivery_limit(
    site: &Site,
    broker: &OwnBroker,
    version: BrokerVersion,
) {
    let name = "acemq.p0+";
    let mut policy = json!({ "max-length": 99, "overflow": "reject-publish" });
    if version == BrokerVersion::V3 {
        policy["delivery-limit"] = 20.into();
    }
    broker.ctl(&["set_policy", "--priority", "7", "all", "^acemq.p0", &policy.to_string()]).await;
    site.mq.declare_queue(&Queue::new(name).single_active_consumer()).await.expect("the queue");
    site.mq.send_to_queue(name, &1).await.expect("sent");
    let found = reported(site, name, &["warning acemq.p0+: delivery-limit=20"]).await;
    let command = found[0]["commands"][0].as_str().expect("a command");
    assert!(command.contains(r#""max-length":99"#), "{command}");
    let words = shlex::split(command).expect("a command line");
    broker.ctl(&Vec::from_iter(words[1..].iter().map(String::as_str))).await;
    reported(site, name, &["ok"]).await;

    let connection = Connection::connect(&site.url, Default::default()).await.expect("connected");
    for _restart in 0..25 {
        let (channel, _consumer) = subscribe(&connection, name, 20, true).await;
        site.holds(name, 0).await;
        channel.close(200, "OK".into()).await.expect("closed");
        site.holds(name, 1).await;
    }
    // Without a delivery limit, nothing but its order speaks against a peek.
    site.fails(2, &format!("consume {name} --peek"), "--allow-reorder");
    site.ends(0, &format!("consume {name} --peek --allow-reorder"));
}

pub(super) async fn assert_wrong_ordered_setups_reported(site: &Site) {
    let connection = Connection::connect(&site.url, Default::default()).await.expect("connected");
    let mut consumers = Vec::new();
    for (name, queue, second) in [
        ("a", Queue::new("a").classic(), (20, true)),
        ("b", ordered("b"), (5, true)),
        ("c", ordered("c"), (20, false)),
        ("d", ordered("d").argument("x-message-ttl", 5_000), (20, true)),
        ("e", ordered("e").delivery_limit(3), (20, true)),
        ("right", Queue::new("right").ordered(), (20, true)),
    ] {
        site.mq.declare_queue(&queue).await.expect("the queue");
        for (prefetch, is_ordered) in [(20, true), second] {
            consumers.push(subscribe(&connection, name, prefetch, is_ordered).await);
        }
    }
    let replica = site.mq.consumer("right").ordered_by_key().prefetch(20);
    let replica = replica.start(async |_: Message<u32>| Ok::<_, HandlerError>(()));
    let _replica = replica.await.expect("a consumer");
    let expected = [
        "problem a: it has an ordered consumer but no single active consumer",
        "warning b: its consumers have different prefetches",
        "warning c: 1 consumer of 2 did not subscribe as ordered",
        "warning d: message-ttl=5000",
        "problem e: delivery-limit=3",
    ];
    let found = reported(site, "a b c d e right", &expected).await;
    assert_eq!(found[4]["commands"], json!([]), "no policy overrides a lower argument");
    site.ends(0, "doctor right --strict");
    connection.close(200, "OK".into()).await.expect("closed");
}

mod soak {
    use std::time::Duration;

    use acemq::consume::Router;

    use super::*;
    use crate::on_call::soak::policies;

    async fn reports_progress(version: BrokerVersion) {
        let (_broker, site) = policies::start(version, "").await;
        let fail = async |_: Message<u32>| Err::<(), HandlerError>("no such tenant".into());
        let slow = async |_: Message<u32>| {
            tokio::time::sleep(Duration::from_secs(15)).await;
            Ok::<_, HandlerError>(())
        };
        let mut consumers = Vec::new();
        for (queue, router, messages) in [
            ("slow", Router::new().on("slow", slow), 40),
            ("stopped", Router::new().on("stopped", fail), 40),
            ("waiting", Router::new().on("waiting", fail), 3),
        ] {
            consumers.push(site.mq.subscribe(queue, router).ordered().await.expect("a consumer"));
            for number in 0..messages {
                site.mq.send_to_queue(queue, &number).ordering_key("a").await.expect("sent");
            }
        }
        reported(&site, "slow stopped waiting", &["ok"]).await;
        let findings = || site.command("doctor --json").ended().objects();
        let has_both =
            async || findings().iter().filter(|it| it["check"] == "ordering").count() > 1;
        eventually("a minute has passed", Duration::from_secs(150), has_both).await;
        let expected = ["problem stopped: the queue has stopped", "warning waiting: a key waits"];
        reported(&site, "slow stopped waiting", &expected).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "soak; needs RabbitMQ"]
    async fn doctor_tells_a_waiting_key_from_a_stopped_queue_on_rabbitmq_3() {
        reports_progress(BrokerVersion::V3).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "soak; needs RabbitMQ"]
    async fn doctor_tells_a_waiting_key_from_a_stopped_queue_on_rabbitmq_4() {
        reports_progress(BrokerVersion::V4).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn delivery_limit_below_twice_the_replicas_is_a_problem_on_partitions() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mut site = Site::new(host.url(), "orders".to_owned()).await;
    site.management = host.management_url();
    let start = async || {
        let accept = async |_: Message<u32>| Ok::<_, HandlerError>(());
        let router = Router::new().on("ledger", accept);
        site.mq.subscribe("ledger", router).partitions(2).await.unwrap()
    };
    let _replicas = [start().await, start().await];
    host.ctl(&["set_policy", "low", "^ledger(.p0)?$", r#"{"delivery-limit": 3}"#]).await;
    host.ctl(&["set_policy", "enough", "^ledger.p1$", r#"{"delivery-limit": 4}"#]).await;
    reported(&site, "ledger.p0", &["problem ledger.p0: delivery-limit=3"]).await;
    reported(&site, "ledger.p1", &["warning ledger.p1: delivery-limit=4"]).await;
}
