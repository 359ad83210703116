//! An upgraded service with default settings finishes what the releases left in the broker.

use std::{fs, future::ready, sync::mpsc};

use acemq::{Client, HandlerError, Json, Message, partition::Partitions};
use anyhow::Result;
use futures_util::future::try_join_all;
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, eventually};

use crate::{
    DEADLINE, V0_1_0A, V0_1_0B, V0_1_0C, V0_1_1, V0_1_2, V0_1_3, V0_1_10, V0_2_0, V0_3_0,
    deadlines, refunds, released,
    service::{self, KEYS, Order, PARTITIONS, SUBSCRIPTIONS, receive},
    snapshot::Snapshot,
    waits,
};

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn queued_messages_arrive_on_rabbitmq_3() -> Result<()> {
    upgrade(BrokerVersion::V3).await
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn queued_messages_arrive_on_rabbitmq_4() -> Result<()> {
    upgrade(BrokerVersion::V4).await
}

async fn upgrade(version: BrokerVersion) -> Result<()> {
    // A private broker, because the scheduler's queues have fixed names.
    let options = BrokerOptions { version, ..BrokerOptions::default() };
    let broker = OwnBroker::start_with(options).await;
    let releases = [V0_1_0A, V0_1_0B, V0_1_3, V0_2_0];
    let messages = try_join_all(releases.map(|release| upgrade_from(release, &broker)));
    let copies = try_join_all([V0_1_10, V0_2_0].map(|release| finish_copies(release, &broker)));
    tokio::try_join!(messages, copies, finish_waits(&broker), finish_deadlines(&broker)).map(drop)
}

/// Each fixture has a virtual host, so that their delays pass at the same time.
async fn declare(snapshot: &Snapshot, broker: &OwnBroker) -> Result<String> {
    let mut url = url::Url::parse(&broker.url())?;
    let host = testkit::unique("fixture");
    url.set_path(&host);
    broker.ctl(&["add_vhost", &host]).await;
    broker.ctl(&["set_permissions", "-p", &host, url.username(), ".*", ".*", ".*"]).await;
    snapshot.declare(url.as_str()).await?;
    Ok(url.into())
}

async fn restore(snapshot: &Snapshot, broker: &OwnBroker) -> Result<Client> {
    let url = declare(snapshot, broker).await?;
    snapshot.publish(&url).await?;
    Ok(acemq::connect(url).await?)
}

async fn finish_deadlines(broker: &OwnBroker) -> Result<()> {
    let mut snapshot = Snapshot::read(&released(V0_3_0, "deadlines.json"))?;
    deadlines::renew(&mut snapshot)?;
    let url = declare(&snapshot, broker).await?;
    let mq = acemq::connect(&*url).await?;
    deadlines::finish(&mq, &snapshot, &url).await?;
    expect_empty(mq, &snapshot).await
}

async fn finish_copies(release: &str, broker: &OwnBroker) -> Result<()> {
    let snapshot = Snapshot::read(&released(release, "copies.json"))?;
    let mq = restore(&snapshot, broker).await?;
    refunds::finish_forwards(&mq).await?;
    refunds::finish_failures(&mq).await?;
    expect_empty(mq, &snapshot).await
}

async fn finish_waits(broker: &OwnBroker) -> Result<()> {
    let mut snapshot = Snapshot::read(&released(V0_2_0, "retries.json"))?;
    snapshot.move_messages(waits::LONGEST, waits::QUEUE)?;
    let mq = restore(&snapshot, broker).await?;
    waits::list(&mq).await?;
    waits::finish(&mq).await?;
    waits::finish_distant(&mq).await?;
    expect_empty(mq, &snapshot).await
}

async fn upgrade_from(release: &str, broker: &OwnBroker) -> Result<()> {
    let snapshot = Snapshot::read(&released(release, "broker.json"))?;
    let mq = restore(&snapshot, broker).await?;
    service::declare(&mq).await?;
    let _scheduler = mq.scheduler().await?;
    receive(&mq, "large", service::claim_check(released(release, "claims")), &["claim-checked"])
        .await?;
    receive(&mq, "secret", service::encrypted()?, &["encrypted"]).await?;
    receive(&mq, "reminders", Json, &["scheduled"]).await?;

    let dead = mq.peek("orders.dlq").messages().await?;
    assert!(dead[0].reason().is_some_and(|reason| reason.ends_with("no such customer")));
    assert_eq!(mq.replay("orders").await?.moved, 1);
    let orders = receive(&mq, "orders", Json, &["dead", "retried"]).await?;
    assert_eq!([orders[0].attempt(), orders[1].attempt()], [1, 2]);
    if release != V0_1_0A {
        // That release left two copies, with crash counts of 2 and 3.
        let copies = if release == V0_1_0B { 2 } else { 1 };
        receive(&mq, "rooms", Json, &vec!["crashed"; copies]).await?;
    }
    if release == V0_1_0B {
        import(&mq, &fs::read_to_string(released(release, "export.jsonl"))?, "dead").await?;
    }
    if release == V0_1_3 {
        for writer in [V0_1_0C, V0_1_1, V0_1_2, V0_1_3] {
            for (file, id) in [("export.jsonl", "dead"), ("discarded.jsonl", "discarded")] {
                import(&mq, &fs::read_to_string(released(writer, file))?, id).await?;
            }
        }
    }
    if [V0_1_3, V0_2_0].contains(&release) {
        assert!(mq.partitions("ledger", 2 * PARTITIONS).await.is_err(), "the count is permanent");
        partitions(&mq, mq.partitions("ledger", PARTITIONS).await?).await?;
        partitions(&mq, service::unlimited_partitions(&mq).await?).await?;
        subscriptions(&mq).await?;
        subscription_in_partitions(&mq).await?;
    }
    expect_empty(mq, &snapshot).await
}

async fn expect_empty(mq: Client, snapshot: &Snapshot) -> Result<()> {
    for queue in &snapshot.queues {
        let left = mq.inspect_queue(&queue.name).await?.map(|it| it.messages);
        assert_eq!(left, Some(0), "{}", queue.name);
    }
    Ok(mq.close().await?)
}

async fn import(mq: &Client, export: &str, id: &str) -> Result<()> {
    mq.import("orders.dlq", &serde_json::from_str(export)?).await?;
    let dead = mq.peek("orders.dlq").messages().await?;
    assert!(dead[0].reason().is_some_and(|reason| reason.ends_with("no such customer")));
    assert_eq!(mq.replay("orders").await?.moved, 1);
    receive(mq, "orders", Json, &[id]).await.map(drop)
}

async fn subscriptions(mq: &Client) -> Result<()> {
    for (queue, is_ordered) in SUBSCRIPTIONS {
        let (consumer, mut handled) = service::subscribe(mq, queue, is_ordered).await?;
        eventually(queue, DEADLINE, async || consumer.counters().acknowledged == 3).await;
        let mut orders = Vec::new();
        handled.recv_many(&mut orders, 10).await;
        // Stable, so the order within each key is kept.
        orders.sort_by_key(|it| it.envelope().ordering_key() != Some(KEYS[0]));
        service::assert_orders(&orders, &["placed", "paid", "other"]);
        consumer.close().await?;
    }
    Ok(())
}

/// The message that is forwarded now follows the one that the release forwarded.
async fn subscription_in_partitions(mq: &Client) -> Result<()> {
    let (sender, handled) = mpsc::channel();
    let handler = move |message: Message<Order>| {
        ready(
            sender
                .send(message)
                .map_err(|_| HandlerError::from(acemq::fatal("the test has ended"))),
        )
    };
    let consumer = service::subscribe_in_partitions(mq, handler).await?;
    eventually("all are handled", DEADLINE, async || consumer.counters().acknowledged == 3).await;
    let mut orders: Vec<_> = handled.try_iter().collect();
    orders.sort_by_key(|order| order.envelope().ordering_key() != Some(KEYS[0]));
    service::assert_orders(&orders, &["placed", "paid", "other"]);
    // Only the release's choice of partition keeps the key's messages together.
    let counts = (0..PARTITIONS).filter_map(|number| consumer.partition(number));
    let counts = counts.map(|partition| partition.counters().acknowledged);
    assert_eq!(counts.max(), Some(2));
    Ok(consumer.close().await?)
}

async fn partitions(mq: &Client, ledger: Partitions) -> Result<()> {
    ledger.publisher().send(KEYS[0], &service::order("shipped")).id("shipped").await?;
    // Each key still maps to the queue that holds its earlier messages.
    for (key, messages) in KEYS.into_iter().zip([3, 1]) {
        let queue = mq.inspect_queue(&ledger.queue(ledger.of(key))).await?;
        assert_eq!(queue.map(|it| it.messages), Some(messages), "{key}");
    }

    let (sender, handled) = mpsc::channel();
    let handler = move |message: Message<Order>| {
        ready(
            sender
                .send(message)
                .map_err(|_| HandlerError::from(acemq::fatal("the test has ended"))),
        )
    };
    let consumer = ledger.consumer::<Order>().start(handler).await?;
    eventually("all are handled", DEADLINE, async || consumer.counters().acknowledged == 4).await;
    let (first, second): (Vec<_>, Vec<_>) =
        handled.try_iter().partition(|it| it.envelope().ordering_key() == Some(KEYS[0]));
    service::assert_orders(&first[..2], &["placed", "paid"]);
    assert_eq!(first[2].id(), "shipped");
    service::assert_orders(&second, &["other"]);
    Ok(consumer.close().await?)
}
