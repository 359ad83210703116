//! A trace never looks complete when it is not, and names the command that completes it.

use std::{process::Command, time::Duration};

use acemq::{Client, Consumer, HandlerError, Message, RetryPolicy, consume::Router};
use testkit::{BrokerVersion, VirtualHost, eventually};

use super::Story;
use crate::{
    console::PATIENCE,
    database::Database,
    support::{Run as _, acemq, closed_port},
};

const DELAY_QUEUE: &str = "billing.retry.quorum.1h";

/// Order 4711 has one record, which `ledger` has handled. `billing` fails every message.
struct Shop {
    host: VirtualHost,
    mq: Client,
    database: Database,
    _billing: Consumer,
}

impl Shop {
    async fn open() -> Self {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let mq = acemq::connect(host.url()).await.expect("a client");
        let bill = async |bill: Message<u32>| match bill.id() {
            "declined" => Err::<(), _>(HandlerError::from(acemq::fatal("the card is blocked"))),
            _ => Err(HandlerError::from("the bank is unavailable")),
        };
        let billing = mq.subscribe("billing", Router::new().on("bill", bill));
        let billing = billing.retry(RetryPolicy::fixed(3, Duration::from_hours(1))).await;
        let database = Database::sqlite();
        database.with_trace_tables().await;
        database.published("placed", "ledger", 2, "4711", "none").await;
        database.key("ledger/placed", "CONFIRMED", "type:placed").await;
        Self { host, mq, database, _billing: billing.expect("a consumer") }
    }

    /// Sends a message about the order without an outbox, and waits until it is in `ends_in`.
    async fn bill(&self, id: &str, ends_in: &str) {
        self.mq.send_to_queue("billing", &4711).message_type("bill").id(id).await.expect("sent");
        eventually("it has failed", PATIENCE, async || {
            self.mq.inspect_queue(ends_in).await.expect("an answer").expect(ends_in).messages == 1
        })
        .await;
    }

    fn command(&self, line: &str) -> Command {
        let mut command = acemq([]);
        command.args(shlex::split(line).expect(line));
        command.env("ACEMQ_URL", self.host.url()).env("ACEMQ_DATABASE_URL", &self.database.url);
        command.env("ACEMQ_MANAGEMENT_URL", self.host.management_url());
        command
    }

    fn trace(&self, arguments: &str) -> Story {
        Story::of(&self.command(&format!("trace --json {arguments}")).ended())
    }

    /// Checks that the story is incomplete, and runs the command that it names.
    #[track_caller]
    fn complete(&self, story: &Story) -> Story {
        assert!(story.code == Some(1) && story.summary["complete"] == false, "{:#}", story.summary);
        let fix = story.summary["fixes"].as_array().and_then(|fixes| fixes.last());
        let line = fix.and_then(|fix| fix["command"].as_str()?.strip_prefix("acemq trace"));
        let line = line.expect("a trace is suggested").replace('…', &self.host.management_url());
        let story = Story::of(&self.command(&format!("trace {line}")).ended());
        assert_eq!(story.code, Some(0), "{:#}", story.summary);
        story
    }
}

#[track_caller]
fn assert_retrying(story: &Story) {
    assert!(story.headline().contains("is retrying in queue billing"), "{:#}", story.summary);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn handled_record_hides_no_retry_of_another_service() {
    let shop = Shop::open().await;
    assert_eq!(shop.trace("4711").code, Some(0));
    shop.bill("waits", DELAY_QUEUE).await;
    let story = shop.trace("4711");
    assert_retrying(&story);
    assert_eq!((story.ids(), story.code), (vec!["placed", "waits"], Some(0)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn handled_record_hides_no_unread_dead_letter_queue() {
    let shop = Shop::open().await;
    shop.bill("declined", "billing.dlq").await;
    let story = shop.trace("4711");
    assert!(story.headline().ends_with("but the trace is incomplete"), "{}", story.headline());
    assert!(shop.complete(&story).headline().contains("is dead-lettered in queue billing"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn sample_of_an_import_shows_its_waiting_message_and_how_to_see_all() {
    let shop = Shop::open().await;
    let import = "WITH RECURSIVE n (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n WHERE n < 298) \
        INSERT INTO acemq_outbox (id, exchange_name, routing_key, body, body_encoding, content_type, \
        headers, created_at, published_at) SELECT 'row-' || n, exchange_name, routing_key, body, \
        body_encoding, content_type, headers, created_at, published_at FROM acemq_outbox, n; \
        INSERT INTO acemq_idempotency SELECT 'ledger/' || record.id, state, claimed_by, recorded_at, \
        expires_at FROM acemq_idempotency, (SELECT id FROM acemq_outbox WHERE id <> 'placed') AS record";
    shop.database.run(import).await;
    let sample = shop.trace("4711 --limit 20");
    assert!(sample.headline().starts_with("the 20 messages shown"), "{}", sample.headline());

    shop.database.published("oldest", "billing", 3, "4711", "none").await;
    shop.bill("oldest", DELAY_QUEUE).await;
    assert_retrying(&shop.trace("4711"));
    assert_eq!(shop.complete(&sample).entries.len(), 300);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn retries_without_the_management_api_are_a_gap_until_their_delay_is_named() {
    let shop = Shop::open().await;
    shop.bill("waits", DELAY_QUEUE).await;
    let (port, _closed) = closed_port();
    let down = format!("--management http://127.0.0.1:{port}/{}", shop.host.name());
    for api in ["--no-management", &down] {
        for queue in ["", "--queue billing"] {
            let story = shop.trace(&format!("4711 {api} {queue}"));
            story.assert_says("waiting retries were not searched");
            assert_retrying(&shop.complete(&story));
        }
        let story = shop.trace(&format!("4711 {api} --queue billing --delay 60m"));
        assert_retrying(&story);
        assert_eq!(story.code, Some(0), "{:#}", story.summary);
    }
    let mistyped = shop.trace("4711 --no-management --queue billing --delay 1m");
    mistyped.assert_says("no named queue has a delay queue");
    assert_eq!(mistyped.code, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn retry_that_another_reader_holds_is_a_gap() {
    let shop = Shop::open().await;
    shop.bill("waits", DELAY_QUEUE).await;
    let connection =
        lapin::Connection::connect(&shop.host.url(), Default::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    let (queue, options) = (DELAY_QUEUE.into(), Default::default());
    let _reader =
        channel.basic_consume(queue, "".into(), options, Default::default()).await.unwrap();
    eventually("the reader holds it", PATIENCE, async || {
        shop.mq.inspect_queue(DELAY_QUEUE).await.unwrap().unwrap().messages == 0
    })
    .await;
    let story = shop.trace("4711");
    story.assert_says("another reader");
    assert_eq!(story.code, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn unavailable_database_is_not_said_to_lack_the_record() {
    let shop = Shop::open().await;
    shop.bill("waits", DELAY_QUEUE).await;
    shop.trace("waits").assert_says("no given outbox has it");
    let story = shop.trace("waits --database sqlite:/nonexistent/shop.db");
    story.assert_says("its record may be in an outbox that was not searched");
    story.assert_says("to complete the trace");
    assert!(!story.says("no given outbox") && story.code == Some(1), "{:#}", story.summary);
}

mod slow {
    use acemq::{Queue, management::Management};

    use super::*;
    use crate::console::{
        browser::sign_in,
        running::{Console, command},
        webdriver::{Browser, ENTER},
    };

    impl Shop {
        /// Starts a console, and searches for the order.
        async fn search(&self, browser: &Browser, arguments: &[&str]) -> Console {
            let mut command = command(arguments);
            command.env("ACEMQ_URL", self.host.url()).env("ACEMQ_DATABASE_URL", &self.database.url);
            let console = Console::start(&mut command).await;
            sign_in(browser, &console).await;
            browser.fill("search", &format!("4711{ENTER}")).await;
            console
        }
    }

    async fn assert_incomplete(browser: &Browser, gap: &str) {
        browser.sees("#gaps li", gap).await;
        browser.sees("#answer.warning", "but the trace is incomplete").await;
        browser.sees("#fixes", "acemq trace").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow"]
    async fn console_search_is_green_only_if_it_is_complete() {
        let (shop, browser) = (Shop::open().await, Browser::start().await);
        let management = shop.host.management_url();
        let api = ["--management", &*management];
        let console = shop.search(&browser, &api).await;
        browser.sees("#answer.ok", "is handled").await;
        drop(console);

        let console = shop.search(&browser, &["billing", "ledger"]).await;
        assert_incomplete(&browser, "waiting retries were not searched").await;
        drop(console);

        shop.mq.declare_queue(&Queue::new("audit.dlq").exclusive()).await.unwrap();
        let named = [&api[..], &["billing", "ledger", "audit"]].concat();
        let console = shop.search(&browser, &named).await;
        assert_incomplete(&browser, "audit.dlq: Cannot").await;
        drop(console);

        shop.bill("waits", DELAY_QUEUE).await;
        let console = shop.search(&browser, &api).await;
        browser.sees("#answer:not(.ok)", "is retrying in queue billing").await;

        // Earlier versions have no policy under which the library refuses to read a delay queue.
        if testkit::is_rabbitmq_4_3(&shop.host.url()).await {
            let policy = r#"{"delayed-retry-type":"all","delayed-retry-min":600000}"#;
            shop.host.ctl(&["set_policy", "later", "^billing", policy]).await;
            let api = Management::at(&*management).build().unwrap();
            eventually("the policy is reported", PATIENCE, async || {
                let queue = api.queue(DELAY_QUEUE).await.unwrap().unwrap();
                queue.effective_policy.contains_key("delayed-retry-type")
            })
            .await;
            browser.open(&console.url("/search?search=4711")).await;
            assert_incomplete(&browser, "delayed-retry-type").await;
        }
        browser.close().await;
    }
}
