//! Pages follow a queue's changes, and state no count that it does not have.

use std::time::Duration;

use acemq::Queue;
use testkit::{BrokerVersion, Proxy, VirtualHost, eventually};

use super::{
    PATIENCE,
    browser::sign_in,
    running::{Console, command},
    scene::{Scene, letter},
    webdriver::{Browser, ENTER},
};
use crate::support::acemq;

#[tokio::test]
#[ignore = "needs RabbitMQ and Chromium"]
async fn search_for_new_dead_letter_updates_until_it_is_found() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let browser = Browser::start().await;
    let scene = Scene::on(host.url(), "new", |queue| queue.classic().dead_letters()).await;
    // The page loads before the sample, and only a search causes another sample.
    let proxy = Proxy::in_front_of(&scene.url).await;
    let mut command = acemq(["console", "--json", "--listen", "0", "--refresh", "1h"]);
    command.env("ACEMQ_URL", proxy.url_for(&scene.url));
    let console = Console::start(command.env("ACEMQ_MANAGEMENT_URL", host.management_url())).await;
    console.until("/", " passed").await;
    proxy.delay(Duration::from_millis(10));
    sign_in(&browser, &console).await;
    for number in 1..=4 {
        scene.fail([letter(number)]).await;
        browser.fill("search", &format!("Customer-{number}.{ENTER}")).await;
        browser.sees("mark", &format!("Customer-{number}.")).await;
        browser.until("!document.querySelector('main').dataset.refresh").await;
    }
    browser.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn replay_from_quorum_queue_is_followed_by_no_false_count() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let scene = Scene::on(host.url(), "lagging", Queue::quorum_dead_letters).await;
    scene.fail((1..=30).map(letter)).await;
    let mut command = command(&["--management", &host.management_url()]);
    let console = Console::start(command.env("ACEMQ_URL", &scene.url)).await;
    let overview = console.until("/", "1 quorum queue with 30 messages").await;
    console.post(&overview.form("/quorum"), "").await;
    let list = console.until(&format!("{}?search=timed", scene.page), "Replay all matching").await;

    console.carry_out(&list.form("/replay"), "", &["Replay 10 messages"]).await;
    eventually("the overview has the new depth", PATIENCE, async || {
        let [list, all] = [console.get(&scene.page).await, console.get("/dead-letters").await];
        for page in [&list.body, &all.body] {
            for claim in ["now holds", "has changed", "Not read"] {
                assert!(!page.contains(claim), "{claim}: {page}");
            }
        }
        all.body.contains("<b>20</b>")
    })
    .await;
}
