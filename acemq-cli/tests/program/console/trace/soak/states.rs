//! "Where is my order?" for eight orders, with the CLI and in a browser.

use std::process::Command;

use acemq::{Exchange, Queue, Topology, management::Management};
use serde_json::json;
use testkit::{BrokerVersion, VirtualHost, eventually};
use tokio::{
    task::block_in_place,
    time::{Duration, Instant, sleep},
};

use super::{Story, shop::*};
use crate::{
    console::{
        PATIENCE,
        running::{Console, command},
        webdriver::{Browser, ENTER},
    },
    support::{Ended, Run as _, acemq},
};

/// Each order, its story, and a fact in it.
const STORIES: [(&str, &str, &str); 8] = [
    (
        HANDLED,
        "order.placed: published, billing handled\n\
         > invoice.sent: published, ledger handled, mailer unknown\n\
         order.packed: published, shipping handled",
        "no given inbox",
    ),
    (RETRYING, "order.placed: published, billing retrying", "the bank is unavailable"),
    (DEAD, "order.placed: published, billing dead-lettered", "blocked"),
    (TIMER, "order.placed: scheduled", "timer reminder"),
    (IN_SAGA, "saga: waiting\n> stock.wanted: published, warehouse unknown", "no consumer"),
    (FAILING, "order.copied: failing", "printer"),
    (HELD, "order.packed: published, shipping not handled yet", "1 held by its ordered consumer"),
    (STUCK, "order.copied: stuck", "10 attempts failed"),
];

impl Shop {
    fn reaching<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        command.env("ACEMQ_URL", self.broker.url());
        command.env("ACEMQ_MANAGEMENT_URL", self.broker.management_url());
        command.env("ACEMQ_DATABASE_URL", self.shop.database.url())
    }

    fn trace(&self, arguments: &[&str]) -> Ended {
        let mut command = acemq(["trace"]);
        if !arguments.contains(&"--database") {
            for service in [&self.shop, &self.billing] {
                command.args(["--database", service.database.url()]);
            }
        }
        block_in_place(|| self.reaching(&mut command).args(arguments).ended())
    }

    async fn until(&self, arguments: &[&str], outline: &str, fact: &str) -> Story {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let story = Story::of(&self.trace(&[arguments, &["--json"]].concat()));
            if story.outline() == outline && story.says(fact) || Instant::now() > deadline {
                assert_eq!(story.outline(), outline, "{:#?} {:#}", story.entries, story.summary);
                story.assert_says(fact);
                return story;
            }
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Runs the only suggested command.
    fn fix(&self, story: &Story) {
        let [fix] = &story.summary["fixes"].as_array().expect("fixes")[..] else {
            return assert_eq!(story.summary["fixes"], "one fix");
        };
        let line =
            fix["command"].as_str().expect("a command").replace('…', self.shop.database.url());
        let (words, mut command) = (shlex::split(&line).expect("words"), acemq([]));
        block_in_place(|| self.reaching(&mut command).args(&words[1..]).ended().done());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL and Chromium"]
async fn eight_orders_on_two_services_have_the_right_states() {
    let shop = Shop::open().await;
    for (order, outline, fact) in STORIES {
        shop.until(&[order, "--read-quorum"], outline, fact).await;
    }
    assert_unread_sources_are_named(&shop).await;
    assert_console_shows_the_same(&shop).await;
    assert_suggested_commands_fix_it(&shop).await;
    assert_routes_follow_every_kind_of_binding(&shop).await;
    assert_unknown_routes_are_not_called_unbound(&shop).await;
}

async fn assert_unread_sources_are_named(shop: &Shop) {
    let unread = "order.placed: published, billing unknown";
    let story = shop.until(&[DEAD], unread, "it may be in billing.dlq, which was not read").await;
    assert_eq!(story.code, Some(1));
    eventually("it ends with the command that reads them", PATIENCE, async || {
        let text = shop.trace(&[DEAD]).text();
        assert!(!text.contains("postgres:"), "{text}");
        text.contains("in queue billing is unknown") && text.ends_with(" --read-quorum\n")
    })
    .await;

    let alone = [HANDLED, "--database", shop.shop.database.url()];
    let outline =
        "order.placed: published, billing unknown\norder.packed: published, shipping unknown";
    let story = shop.until(&alone, outline, "no given inbox").await;

    let id = story.ids()[0];
    let (_, by_text, _) = STORIES[0];
    let (by_id, _) = by_text.rsplit_once('\n').expect("lines");
    shop.until(&[id], by_id, "the text is a record's id").await;
    let absent = shop.until(&["no-such-order", "--read-quorum"], "", r#""complete":true"#).await;
    assert_eq!(absent.code, Some(5));
}

async fn assert_console_shows_the_same(shop: &Shop) {
    let browser = Browser::start().await;
    let (management, billing) = (shop.broker.management_url(), shop.billing.database.url());
    let mut command = command(&["--management", &management, "--trace-database", billing]);
    let console = Console::start(shop.reaching(&mut command)).await;
    browser.open(&console.url(&format!("/?token={}", console.token))).await;
    browser.click("Read quorum queues").await;
    browser.sees("#dead-letters", "blocked").await;
    browser.fill("search", &format!("{DEAD}{ENTER}")).await;
    browser.sees("mark", DEAD).await;
    for (order, outline, fact) in STORIES {
        let mut steps = Vec::from_iter(outline.lines().flat_map(|line| line.split(", ")));
        // A saga's timeline has its start, its step's messages, the step and its status.
        if order == IN_SAGA {
            steps[0] = "begun";
            steps.extend(["waiting", "waiting"]);
        }
        let shows_it = format!(
            "(badges => badges.length == {} && {}.every((step, at) => step.endsWith(badges[at].innerText)))\
             (document.querySelectorAll('.timeline .badge')) && document.body.innerText.includes({})",
            steps.len(),
            json!(steps),
            json!(fact)
        );
        // The page does not update itself, and the broker's counts lag.
        eventually(outline, PATIENCE, async || {
            browser.open(&console.url(&format!("/search?search={order}"))).await;
            browser.evaluate(&shows_it).await == true
        })
        .await;
    }
    for (order, row, heading) in
        [(DEAD, 2, "#reason"), (STUCK, 1, "#status"), (IN_SAGA, 1, "#status")]
    {
        browser.open(&console.url(&format!("/search?search={order}"))).await;
        // The reason of the dead letter holds markup.
        browser.until("!document.querySelector('main b')").await;
        browser
            .evaluate(&format!("document.querySelector('.timeline li:nth-child({row}) a').click()"))
            .await;
        browser.until(&format!("document.querySelector('{heading}')")).await;
        browser.click("Trace").await;
        browser
            .until("location.pathname == '/search' && document.querySelector('.timeline')")
            .await;
    }
    browser.resize(360).await;
    browser.open(&console.url(&format!("/search?search={HANDLED}"))).await;
    browser.until("document.documentElement.scrollWidth <= innerWidth").await;
    browser.close().await;
}

async fn assert_suggested_commands_fix_it(shop: &Shop) {
    let [_, _, (_, dead, _), .., (_, stuck, _)] = STORIES;
    shop.fix(&shop.until(&[DEAD, "--read-quorum"], dead, "dlq replay").await);
    let billed = "order.placed: published, billing handled\n\
                  > invoice.sent: published, ledger handled, mailer unknown";
    shop.until(&[DEAD], billed, r#""complete":true"#).await;
    shop.mq.declare_queue(&Queue::new("archive")).await.expect("a queue");
    shop.fix(&shop.until(&[STUCK], stuck, "outbox retry").await);
    shop.until(
        &[STUCK],
        "order.copied: published, archive unknown",
        "1 message ready, no consumer",
    )
    .await;
}

async fn assert_routes_follow_every_kind_of_binding(shop: &Shop) {
    let mut topology = Topology::new()
        .exchange(Exchange::fanout("rest"))
        .exchange(Exchange::topic("front").alternate("rest"))
        .exchange(Exchange::direct("back"));
    for queue in ["wide", "exact", "other", "leftover"] {
        topology = topology.queue(Queue::new(queue).classic());
    }
    let topology = topology
        .bind("wide", "front", "a.#")
        .bind_exchange("back", "front", "a.*")
        .bind_exchange("front", "back", "a.b")
        .bind("exact", "back", "a.b")
        .bind("other", "back", "a.c")
        .bind("leftover", "rest", "");
    shop.mq.declare(&topology).await.expect("declared");
    let management = Management::at(shop.broker.management_url()).build().expect("a client");
    for (exchange, key, queues) in [
        ("front", "a.b", "exact wide"),
        ("front", "a.b.c", "wide"),
        ("front", "z", "leftover"),
        ("none", "", ""),
    ] {
        let routes =
            management.routes_of(exchange, key, &Default::default()).await.expect("routes");
        assert_eq!(Vec::from_iter(routes.queues).join(" "), queues, "{key}");
        assert_eq!(routes.doubts.is_empty(), exchange != "none", "{key}");
    }
}

async fn assert_unknown_routes_are_not_called_unbound(shop: &Shop) {
    let plugin = lapin::Connection::connect(&shop.broker.url(), Default::default()).await;
    let connection = plugin.expect("a connection");
    let channel = connection.create_channel().await.expect("a channel");
    let kind = lapin::ExchangeKind::Custom("x-consistent-hash".to_owned());
    let declared =
        channel.exchange_declare("hashed".into(), kind, Default::default(), Default::default());
    declared.await.expect("an exchange");
    let topology = Topology::new().bind_exchange("hashed", "orders", "#");
    shop.mq.declare(&topology).await.expect("declared");
    let (_, outline, fact) = STORIES[1];
    let story = shop.until(&[RETRYING, "--read-quorum"], outline, fact).await;
    story.assert_says("exchange hashed is of type x-consistent-hash");

    // The broker of the trace is not the one to which the service publishes.
    let other = VirtualHost::create(BrokerVersion::V4).await;
    for (order, gap) in [(HANDLED, "has no exchange orders"), (IN_SAGA, "has no queue warehouse")] {
        let (url, management) = (other.url(), other.management_url());
        let story =
            Story::of(&shop.trace(&[order, "--json", "--url", &url, "--management", &management]));
        story.assert_says(gap);
        assert!(
            story.code == Some(1) && !story.says("is bound to it") && !story.says("no consumer")
        );
    }
}
