//! A service whose broker user has only the permissions of the manual.

use acemq::{Consumer, retry_after};
use testkit::{BrokerVersion, VirtualHost};

use super::*;

const PAGE: &str = include_str!("../../../../../docs/how-to/provisioned.md");

/// The configure, write and read patterns.
fn documented() -> [&'static str; 3] {
    ["| Configure | `", "| Write | `", "| Read | `"].map(|row| {
        let (_, rest) = PAGE.split_once(row).unwrap();
        rest.split_once('`').unwrap().0
    })
}

async fn grant(host: &VirtualHost, user: &str, patterns: [&str; 3]) {
    // A table's cell has to escape the bar.
    let [configure, write, read] = patterns.map(|pattern| pattern.replace("\\|", "|"));
    host.ctl(&["set_permissions", user, &configure, &write, &read]).await;
}

/// The event's letter chooses how its first attempt ends.
async fn charge(event: Message<Changed>) -> anyhow::Result<()> {
    match (event.payload().0, event.attempt()) {
        ('r', 1) => anyhow::bail!("the bank is unavailable"),
        ('l', 1) => Err(retry_after(HOUR, "the bank is closed").into()),
        ('d', 1) => Err(acemq::fatal("the card is stolen").into()),
        _ => Ok(()),
    }
}

async fn start(host: &VirtualHost, user: &str) -> (Client, Consumer) {
    let url = host.url().replace("guest:guest", &format!("{user}:secret"));
    let mq = acemq::connect(url).await.unwrap();
    let consumer = mq.subscribe("billing", Router::new().on_event(charge)).await.unwrap();
    (mq, consumer)
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn documented_permissions_suffice_on_rabbitmq_4() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let user = host.node().add_user().await;
    grant(&host, &user, documented()).await;
    let (mq, consumer) = start(&host, &user).await;
    for letter in ['a', 'r', 'l', 'd'] {
        mq.send(&Changed(letter, 1)).await.unwrap();
    }
    mq.send(&Changed('a', 2)).message_type("order.unknown").await.unwrap();
    eventually("all have moved", SOON, async || {
        let counters = consumer.counters();
        counters.acknowledged == 2 && counters.rejected == 1 && counters.retried >= 3
    })
    .await;
    assert_eq!(consumer.counters().copies_failed, 0);
    mq.close().await.unwrap();
}

// promise: HE-14
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn refused_retries_degrade_health_until_permitted_on_rabbitmq_4() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let user = host.node().add_user().await;
    let [configure, write, read] = documented();
    grant(&host, &user, [configure, &write.replace(r"amq\.default", "orders"), read]).await;
    let (mq, consumer) = start(&host, &user).await;
    mq.send(&Changed('r', 1)).await.unwrap();
    eventually("health names the refusal", SOON, async || {
        degradation(&mq).await.is_some_and(|detail| detail.contains("amq.default"))
    })
    .await;

    grant(&host, &user, documented()).await;
    eventually("it is handled", SOON, async || consumer.counters().acknowledged == 1).await;
    assert_eq!(degradation(&mq).await, None);
    mq.close().await.unwrap();
}

// promise: RT-10
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn read_permission_suffices_to_reject_on_rabbitmq_4() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let owner = acemq::connect(host.url()).await.unwrap();
    let queue = Queue::new("billing").dead_letter_exchange("amq.fanout");
    let topology = Topology::from(queue).queue(Queue::new("failed").classic());
    owner.declare(&topology.bind("failed", "amq.fanout", "")).await.unwrap();
    let user = host.node().add_user().await;
    grant(&host, &user, ["^$", "^$", "^billing$"]).await;
    let url = host.url().replace("guest:guest", &format!("{user}:secret"));
    let mq = acemq::connect(url).await.unwrap();
    let twice = OnFailure::retry_in_place(2, Duration::ZERO).then_skip();
    let consumer = mq.consumer("billing").prefetch(1).reject_failures(twice);
    let consumer = consumer.start(acemq::try_fn(charge)).await.unwrap();
    for letter in ['d', 'r', 'a'] {
        send_to(&owner, "billing", Changed(letter, 1)).await;
    }
    eventually("one has failed and two are handled", SOON, async || {
        let failed = owner.inspect_queue("failed").await.unwrap().unwrap();
        failed.messages == 1 && consumer.counters().acknowledged == 2
    })
    .await;
    assert_eq!(degradation(&mq).await, None);
    mq.close().await.unwrap();
}
