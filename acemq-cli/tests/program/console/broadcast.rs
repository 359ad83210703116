//! Replicas with exclusive queues, as in the manual's broadcast recipe, disturb no command.

use std::time::Duration;

use acemq::{Client, Consumer, Event, Message, Queue, RetryPolicy, consume::Router};
use testkit::{BrokerVersion, VirtualHost, eventually};

use super::{
    PATIENCE,
    running::{Console, command},
};
use crate::{
    database::Database,
    support::{Run as _, acemq},
};

#[derive(serde::Serialize, serde::Deserialize)]
struct PriceChanged;

impl Event for PriceChanged {
    const EXCHANGE: &str = "prices";
    const TYPE: &str = "price.changed";
}

async fn evict((): (), _: Message<PriceChanged>) -> acemq::Result<()> {
    Ok(())
}

async fn listen(mq: &Client, name: &str) -> acemq::Result<Consumer> {
    let router = Router::with_state(()).on_event(evict);
    let failed = |suffix| Queue::new(format!("{name}.{suffix}")).exclusive().max_length(100);
    let topology = router.topology(Queue::new(name).exclusive());
    mq.declare(&topology.queue(failed("dlq")).queue(failed("parked"))).await?;
    let retry = RetryPolicy::fixed(3, Duration::from_secs(1));
    mq.subscribe(name, router).retry(retry).consumer(|consumer| consumer.declare(false)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn commands_on_a_whole_virtual_host_skip_exclusive_queues() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let management = host.management_url();
    let mq = acemq::connect(&*host.url()).await.unwrap();
    let mut replicas = Vec::new();
    for name in ["replica-1", "replica-2", "replica-3"] {
        replicas.push(listen(&mq, name).await.unwrap());
    }
    mq.declare_queue(&Queue::new("orders.dlq").classic()).await.unwrap();
    let database = Database::sqlite();
    database.with_table().await;
    database.add("price.changed", 1).await;
    let published = "id = 'p-17', exchange_name = 'prices', published_at = created_at";
    database.run(&format!("UPDATE acemq_outbox SET {published}")).await;
    let servers = [("ACEMQ_URL", host.url()), ("ACEMQ_DATABASE_URL", database.url.clone())];
    let run = |line: &str| {
        let mut command = acemq(["--json"]);
        command.args(line.split(' ')).args(["--management", &management]);
        command.envs(servers.clone()).ended()
    };
    eventually("the statistics have every queue", PATIENCE, async || {
        !run("doctor").text().contains("not reported for")
    })
    .await;

    let mut wrong = Vec::new();
    for (line, code) in [
        ("doctor --strict", 0),
        ("dlq list", 0),
        ("dlq list --search p-17", 0),
        ("trace no-such-order", 5),
        ("topology export", 0),
    ] {
        let ended = run(line);
        let output = ended.text() + &ended.stderr;
        if ended.code != Some(code) || output.contains("replica-") {
            wrong.push(format!("{line} exits with {:?}: {output}", ended.code));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let story = run("trace p-17").done().text();
    assert!(story.contains("it is exclusive"), "{story}");

    let console = Console::start(command(&["--management", &management]).envs(servers)).await;
    let overview = console.until("/", "no harmful settings on 1 queue").await.body;
    assert!(!overview.contains("replica-"), "{overview}");
    let timeline = console.until("/search?search=p-17", "is exclusive").await.body;
    assert!(!timeline.contains("The search is incomplete"), "{timeline}");
    mq.close().await.unwrap();
}
