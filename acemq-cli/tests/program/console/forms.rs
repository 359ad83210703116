//! A form keeps its input and its meaning.

use super::{
    browser::{confirm, sign_in},
    running::Console,
    scene::{Scene, letter},
    webdriver::{Browser, ENTER},
};
use crate::checkout::{Checkout, is_waiting};

const INSTANCE: &str = "/sagas/instance?table=acemq_saga&saga=checkout&id=waits";

#[tokio::test]
#[ignore = "needs RabbitMQ and Chromium"]
async fn live_update_never_moves_a_reason_to_another_form() {
    let scene = Scene::new("forms").await;
    let (checkout, database) = Checkout::on_sqlite().await;
    // Before its first step, an instance has no card above that of Cancel.
    _ = checkout.saga.start("waits", &700).await.unwrap();
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await;
    let browser = Browser::start().await;
    sign_in(&browser, &console).await;
    browser.open(&console.url(INSTANCE)).await;
    browser.fill("reason", "fraud").await;

    _ = checkout.saga.instances().cancel("waits", "late").await.unwrap();
    browser.sees("#status", "compensating").await;
    browser.has_value("note", "").await;
    assert_eq!(browser.evaluate("document.activeElement.tagName").await, "BODY");
    browser.close().await;
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and Chromium"]
async fn refused_or_previewed_reason_is_kept() {
    let scene = Scene::new("forms").await;
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("waits", is_waiting).await;
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await;
    let browser = Browser::start().await;
    sign_in(&browser, &console).await;
    browser.open(&console.url(INSTANCE)).await;

    browser.fill("reason", &format!("  {ENTER}")).await;
    browser.sees("[role=alert]", "The reason is empty").await;
    browser.has_value("reason", "  ").await;
    browser.fill("reason", &format!("fraud{ENTER}")).await;
    browser.click("Go back").await;
    browser.sees("#status", "waiting").await;
    browser.has_value("reason", "fraud").await;
    browser.has_value("note", "").await;

    browser.fill("note", "refunded").await;
    // Otherwise a live update could remove the form before it is submitted.
    browser.evaluate("XMLHttpRequest.prototype.send = () => {}").await;
    database.run("DELETE FROM acemq_saga").await;
    browser.click("Abandon…").await;
    browser.sees("[role=alert]", "has no instance waits").await;
    browser.has_value("note", "refunded").await;
    browser.close().await;
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and Chromium"]
async fn refused_filter_selection_or_rate_keeps_its_form() {
    let scene = Scene::new("forms").await;
    scene.fail([1, 2].map(letter)).await;
    let (console, browser) = (scene.console(&[]).await, Browser::start().await);
    sign_in(&browser, &console).await;
    for page in ["/dead-letters", &scene.page, "/search?search=o-1"] {
        for (since, until, said) in [
            ("yesterday", "1h", "Invalid time \"yesterday\""),
            ("1h", "2h", "ends before it starts"),
        ] {
            browser.open(&console.url(page)).await;
            browser.fill("since", since).await;
            browser.fill("until", &format!("{until}{ENTER}")).await;
            browser.sees("[role=alert]", said).await;
            browser.has_value("since", since).await;
            browser.has_value("until", until).await;
        }
    }

    browser.open(&console.url(&format!("{}?search=declined", scene.page))).await;
    browser.evaluate("document.querySelector('#ticked button').focus()").await;
    browser.press(ENTER).await;
    browser.sees("[role=alert]", "No message is selected").await;
    browser.has_value("search", "declined").await;

    browser.click("Replay all matching…").await;
    browser.fill("rate", &format!("9999999999{ENTER}")).await;
    browser.sees("[role=alert]", "Invalid rate").await;
    browser.has_value("rate", "9999999999").await;
    browser.fill("rate", "100").await;
    confirm(&browser, "Replay 2 messages").await;
    browser.close().await;
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and Chromium"]
async fn going_back_from_a_preview_keeps_the_edit() {
    const EDITED: &str = "{\n\"fixed\": true}";
    let scene = Scene::new("forms").await;
    scene.fail([letter(1)]).await;
    let (console, browser) = (scene.console(&[]).await, Browser::start().await);
    sign_in(&browser, &console).await;
    browser.open(&console.url(&scene.page)).await;
    browser.click("o-1").await;
    browser.click("Edit and replay…").await;
    browser.fill("body", EDITED).await;
    browser.click("Preview replay").await;
    browser.click("Go back").await;
    browser.has_value("body", EDITED).await;

    // Another operator replays the original meanwhile.
    console.carry_out(&console.get(&scene.page).await.form("/replay"), "", &[]).await;
    browser.click("Preview replay").await;
    browser.sees("[role=alert]", "not in the snapshot").await;
    browser.has_value("body", EDITED).await;
    browser.close().await;
    scene.close().await;
}
