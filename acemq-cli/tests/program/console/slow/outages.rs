//! The console outlasts its broker.

use std::collections::BTreeSet;

use acemq::connection::ConnectionState;
use testkit::{OwnBroker, Proxy, eventually};

use super::{instance, visit};
use crate::{
    checkout::{Checkout, is_waiting},
    console::{
        PATIENCE,
        browser::confirm,
        running::Console,
        scene::{Scene, letter},
        webdriver::{Browser, ENTER},
    },
};

#[tokio::test]
#[ignore = "slow"]
async fn console_started_during_an_outage_keeps_its_activity_and_recovers() {
    let (scene, browser) = (Scene::new("outage").await, Browser::start().await);
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("waits", is_waiting).await;
    scene.fail([letter(1)]).await;
    let mut proxy = Proxy::in_front_of(&scene.url).await;
    let mut command = scene.command(&[]);
    command.env("ACEMQ_URL", proxy.url_for(&scene.url)).env("ACEMQ_DATABASE_URL", &database.url);
    let console = Console::start(&mut command).await;
    visit(&browser, &console, &scene.page).await;
    browser.click("Discard all…").await;
    confirm(&browser, "Discard 1 message").await;

    proxy.cut().await;
    browser.sees("[role=alert]", "The broker is unavailable").await;
    browser.open(&console.url(&instance("waits"))).await;
    browser.fill("reason", &format!("fraud{ENTER}")).await;
    confirm(&browser, "Cancel 1 instance").await;
    // An earlier release recognizes its entries by this exact text.
    let audit = console.audit();
    assert!(audit.iter().all(|entry| entry["broker"] == audit[0]["broker"]), "{audit:#?}");

    let console = console.restart(&mut command).await;
    visit(&browser, &console, "/").await;
    browser.sees("#queues", "The broker is unavailable").await;
    browser.click("Activity").await;
    browser.sees("tbody", "Cancel 1 instance").await;
    browser.click("Discard 1 message").await;
    browser.sees("a", "Download discarded messages").await;

    scene.fail([letter(2)]).await;
    proxy.restore().await;
    browser.open(&console.url(&scene.page)).await;
    browser.click("Replay all…").await;
    confirm(&browser, "Replay 1 message").await;
    assert_eq!(scene.ids(&scene.queue).await, ["o-2"]);

    let console = console.restart(&mut command).await;
    assert_eq!(console.get("/actions").await.attributes("href", "/actions/").len(), 3);
    let on_another_port = console.restart(command.env("ACEMQ_URL", &scene.url)).await;
    on_another_port.until("/actions", "No actions yet").await;
    browser.close().await;
    scene.close().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn broker_restart_during_a_replay_is_reported_and_loses_nothing() {
    const COUNT: usize = 100;
    let mut broker = OwnBroker::start().await;
    let scene = Scene::on(broker.url(), "restart", |queue| queue.classic().dead_letters()).await;
    let letters = (0..).take(COUNT).map(letter);
    scene.fail(letters.map(|(properties, body)| (properties.with_delivery_mode(2), body))).await;
    let console = scene.console(&[]).await;
    let replay = console.preview(&console.get(&scene.page).await.form("/replay")).await;
    console.confirm(&replay, "rate=1", "running").await;
    console.until(&replay, "<span>2 of").await;
    broker.restart().await;
    eventually("it has ended", PATIENCE, async || console.audit().len() == 2).await;
    assert_eq!(console.events(), ["replay started", "replay unknown"]);
    console.until(&replay, "No message is lost").await;

    scene.mq.consuming().wait_for(|state| *state == ConnectionState::Connected).await;
    let rest = console.until(&scene.page, "Replay all…").await;
    console.carry_out(&rest.form("/replay"), "", &[]).await;
    scene.holds(&scene.dlq, 0).await;
    assert_eq!(BTreeSet::from_iter(scene.ids(&scene.queue).await).len(), COUNT);
}
