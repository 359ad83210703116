//! The CLI and the console on a subscription with `on_dead_letter`.

use std::{
    fs,
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{Client, Consumer, Event, HandlerError, Message, OutboxRelay, consume::Router};
use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresTx};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use testkit::{BrokerVersion, PostgresDatabase, VirtualHost, eventually};

use super::{
    PATIENCE,
    running::{self, Console},
    trace::Story,
};
use crate::support::{Ended, Run as _, acemq};

#[derive(Deserialize, Serialize)]
struct Placed;

impl Event for Placed {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";
}

/// Which handlers fail.
#[derive(Clone, Copy, PartialEq)]
enum Failing {
    Both,
    Charge,
    Neither,
}

type Switch = Arc<Mutex<Failing>>;

async fn charge(on: Switch, _: Message<Placed>, _: &mut PostgresTx) -> Result<(), HandlerError> {
    let fails = *on.lock().expect("the lock") != Failing::Neither;
    if fails { Err(HandlerError::from(acemq::fatal("the card is blocked"))) } else { Ok(()) }
}

async fn give_up(on: Switch, it: Message<Placed>, _: &mut PostgresTx) -> Result<(), HandlerError> {
    it.envelope()
        .error()
        .ok_or_else(|| HandlerError::from(acemq::fatal("the copy has lost its reason")))?;
    let fails = *on.lock().expect("the lock") == Failing::Both;
    if fails { Err(HandlerError::from(acemq::fatal("the order is locked"))) } else { Ok(()) }
}

struct Billing {
    host: VirtualHost,
    mq: Client,
    database: PostgresDatabase,
    pool: PgPool,
    failing: Switch,
}

impl Billing {
    async fn new(failing: Failing) -> Self {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let mq = acemq::connect(host.url()).await.expect("a client");
        let database = PostgresDatabase::create().await;
        let pool = PgPool::connect(database.url()).await.expect("a pool");
        let this = Self { host, mq, database, pool, failing: Arc::new(Mutex::new(failing)) };
        this.inbox().create_table_if_absent().await.expect("an inbox");
        this
    }

    fn inbox(&self) -> PostgresIdempotency {
        PostgresIdempotency::new(self.pool.clone())
    }

    fn set(&self, failing: Failing) {
        *self.failing.lock().expect("the lock") = failing;
    }

    async fn subscribe(&self) -> Consumer {
        let router = || Router::with_state(Arc::clone(&self.failing));
        let subscription = self.mq.subscribe("billing", router().on_event(charge));
        let subscription = subscription.on_dead_letter(router().on_event(give_up));
        subscription.in_transaction(self.inbox()).await.expect("a subscription")
    }

    fn environment(&self) -> [(&str, String); 3] {
        [
            ("ACEMQ_URL", self.host.url()),
            ("ACEMQ_MANAGEMENT_URL", self.host.management_url()),
            ("ACEMQ_DATABASE_URL", self.database.url().to_owned()),
        ]
    }

    fn command(&self, line: &str) -> Command {
        let mut command = acemq(["--json"]);
        command.args(line.split(' ')).envs(self.environment());
        command
    }

    fn run(&self, line: &str) -> Ended {
        self.command(line).ended()
    }

    async fn holds(&self, queue: &str, count: u64) {
        eventually(&format!("{queue} holds {count}"), PATIENCE, async || {
            let found = self.mq.inspect_queue(queue).await.expect("an answer");
            found.is_some_and(|found| found.messages == count)
        })
        .await;
    }

    /// Waits until a trace has this outline.
    async fn traced(&self, line: &str, outline: &str) -> Story {
        let story = || Story::of(&self.run(&format!("trace {line}")));
        eventually(outline, PATIENCE, async || story().outline().ends_with(outline)).await;
        story()
    }

    async fn doctor_is_quiet(&self) {
        eventually("the statistics have every queue", PATIENCE, async || {
            !self.run("doctor").text().contains("not reported")
        })
        .await;
        for line in ["doctor --strict", "doctor billing --strict"] {
            self.run(line).done();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn doctor_failures_queue_is_reported_only_after_a_rollback() {
    let billing = Billing::new(Failing::Neither).await;
    let consumer = billing.subscribe().await;
    billing.doctor_is_quiet().await;

    consumer.close().await.unwrap();
    let router = Router::with_state(Arc::clone(&billing.failing)).on_event(charge);
    let earlier = billing.mq.subscribe("billing", router).in_transaction(billing.inbox());
    let _earlier = earlier.await.unwrap();
    billing.mq.send_to_queue("billing.failures", &Placed).await.unwrap();
    billing.holds("billing.failures", 1).await;
    for line in ["doctor", "doctor billing"] {
        let ended = billing.run(line);
        let mut findings = ended.objects();
        findings.retain(|it| it["status"] == "problem");
        assert!(ended.code == Some(1) && findings.len() == 1, "{findings:#?}");
        assert_eq!(findings[0]["message"], "billing.failures holds 1 message and has no consumer");
        assert!(findings[0]["advice"].to_string().contains("on_dead_letter"), "{findings:#?}");
    }

    // Its binding does not stand in for the dead-letter queue.
    billing.mq.delete_queue("billing.dlq").await.unwrap();
    assert!(billing.run("doctor").text().contains("billing.dlq does not exist"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn doctor_partitions_with_failures_queue_is_quiet() {
    let billing = Billing::new(Failing::Neither).await;
    let router = || Router::with_state(Arc::clone(&billing.failing));
    let subscription = billing.mq.subscribe("billing", router().on_event(charge));
    let subscription = subscription.on_dead_letter(router().on_event(give_up)).partitions(2);
    let _partitions = subscription.in_transaction(billing.inbox()).await.unwrap();
    billing.doctor_is_quiet().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn own_queue_named_failures_is_an_ordinary_queue() {
    let billing = Billing::new(Failing::Neither).await;
    let subscribe = async |queue: &str| {
        let router = Router::with_state(Arc::clone(&billing.failing)).on_event(charge);
        billing.mq.subscribe(queue, router).in_transaction(billing.inbox()).await.unwrap()
    };
    let (_consumer, own) = (subscribe("billing").await, subscribe("billing.failures").await);
    billing.mq.send(&Placed).id("o-1").await.unwrap();
    eventually("both have handled it", PATIENCE, async || {
        let outline = Story::of(&billing.run("trace o-1")).outline();
        outline.contains("billing handled") && outline.contains("billing.failures handled")
    })
    .await;

    own.close().await.unwrap();
    billing.mq.send_to_queue("billing.failures", &Placed).await.unwrap();
    billing.holds("billing.failures", 1).await;
    billing.run("doctor billing").done();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn trace_handled_copy_is_not_the_handled_message() {
    let billing = Billing::new(Failing::Charge).await;
    let _consumer = billing.subscribe().await;
    let outbox = PostgresOutbox::new(billing.pool.clone());
    outbox.create_table_if_absent().await.unwrap();
    let _relay = OutboxRelay::builder(&billing.mq, outbox.clone()).start();
    let record = billing.mq.record(&Placed).id("recorded").await.unwrap();
    let mut transaction = billing.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &record).await.unwrap();
    transaction.commit().await.unwrap();
    billing.mq.send(&Placed).id("sent").await.unwrap();
    billing.holds("billing.dlq", 2).await;

    let copy = "billing.failures failure handled";
    for id in ["recorded", "sent"] {
        let story = billing.traced(id, &format!("billing unknown, {copy}")).await;
        assert!(story.headline().contains("it may be in billing.dlq"), "{}", story.headline());

        let read = format!("{id} --read-quorum");
        let story = billing.traced(&read, &format!("billing dead-lettered, {copy}")).await;
        assert!(story.headline().contains("is dead-lettered in queue billing: "));
    }

    billing.set(Failing::Neither);
    billing.run("dlq replay billing").done();
    for id in ["recorded", "sent"] {
        let story = billing.traced(id, &format!("billing handled, {copy}")).await;
        assert!(story.headline().ends_with("is handled in queue billing"), "{}", story.headline());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn dlq_replay_of_failed_copy_reaches_only_its_handler() {
    let billing = Billing::new(Failing::Both).await;
    let _consumer = billing.subscribe().await;
    billing.mq.send(&Placed).id("o-1").await.unwrap();
    for (queue, reason) in [("billing", "card is blocked"), ("billing.failures", "order is locked")]
    {
        billing.holds(&format!("{queue}.dlq"), 1).await;
        let listed = billing.run(&format!("dlq list {queue}")).done().objects();
        assert!(
            listed.len() == 1 && listed[0]["reason"].to_string().contains(reason),
            "{listed:?}"
        );
    }
    let both = "billing dead-lettered, billing.failures dead-lettered";
    billing.traced("o-1 --read-quorum", both).await.assert_says("a copy for `on_dead_letter`");
    billing.traced("o-1 --read-quorum --queue billing", both).await;

    billing.set(Failing::Charge);
    billing.run("dlq replay billing.failures").done();
    let replayed = "billing dead-lettered, billing.failures failure handled";
    billing.traced("o-1 --read-quorum", replayed).await;
    billing.holds("billing.dlq", 1).await;
    // Only the replay has a key, which begins like those of the id `o-1/billing.failures.dlq`.
    let other = billing.run("trace o-1/billing.failures.dlq").text();
    assert!(!other.contains("failure handled"), "{other}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn console_replays_both_dead_letter_queues() {
    let billing = Billing::new(Failing::Both).await;
    let _consumer = billing.subscribe().await;
    billing.mq.send(&Placed).id("o-1").await.unwrap();
    let queues = [("billing.failures.dlq", "order is locked"), ("billing.dlq", "card is blocked")];
    for (queue, _) in queues {
        billing.holds(queue, 1).await;
    }
    let mut command = running::command(&["--management", &billing.host.management_url()]);
    let console = Console::start(command.envs(billing.environment())).await;
    let overview = console.until("/", "2 quorum queues with 2 messages").await;
    console.post(&overview.form("/quorum"), "").await;

    billing.set(Failing::Neither);
    for (queue, reason) in queues {
        let page = console.until(&format!("/dead-letters/{queue}"), reason).await;
        let letter = console.get(&page.attributes("href", "?position=")[0]).await;
        console.carry_out(&letter.form("/replay"), "", &[]).await;
        billing.holds(queue, 0).await;
    }
    billing.traced("o-1", "billing handled, billing.failures failure handled").await;
    console.until("/search?search=o-1", "failure handled").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn topology_export_with_failures_queue_round_trips() {
    let (source, target) =
        (Billing::new(Failing::Charge).await, Billing::new(Failing::Charge).await);
    let _consumer = source.subscribe().await;
    let export = |billing: &Billing| {
        let mut command = acemq(["topology", "export"]);
        let text = command.envs(billing.environment()).ended().done().text();
        text.replace(billing.host.name(), "/")
    };
    let exported = export(&source);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("definitions.json");
    fs::write(&file, &exported).unwrap();
    target.command("topology apply").arg(&file).ended().done();
    assert_eq!(export(&target), exported);

    // A service that declares nothing gets a copy of what the broker dead-letters.
    target.mq.send(&Placed).id("o-1").expiration(Duration::from_millis(1)).await.unwrap();
    target.holds("billing.failures", 1).await;
    let router = || Router::with_state(Arc::clone(&target.failing));
    let subscription = target.mq.subscribe("billing", router().on_event(charge));
    let subscription = subscription.consumer(|consumer| consumer.declare(false));
    let subscription = subscription.on_dead_letter(router().on_event(give_up));
    let _consumer = subscription.in_transaction(target.inbox()).await.unwrap();
    target
        .traced("o-1 --read-quorum", "billing dead-lettered, billing.failures failure handled")
        .await;
}
