//! A typed body or reason stays as it is until its action is done.

use std::fs;

use acemq::Queue;
use futures_util::FutureExt as _;
use sqlx::PgPool;
use testkit::Proxy;

use super::{console_on, instance, run_all, visit};
use crate::{
    checkout::{Checkout, is_waiting},
    console::{
        browser::confirm,
        running::Console,
        scene::{Scene, letter},
        webdriver::{Browser, ENTER},
    },
    database::Database,
};

const EDITED: &str = "{\n\"fixed\": true}";
/// With a right-to-left mark, a left-to-right mark and a C1 control character.
const MARKED: &str = "\"שלום\u{200f} 17\u{200e}\u{85}\"";

#[tokio::test]
#[ignore = "slow"]
async fn typed_text_survives_previews_outages_and_restarts() {
    let browser = Browser::start().await;
    run_all([
        marks_in_a_body_arrive_as_typed(&browser).boxed_local(),
        marks_in_a_reason_or_search_stay_as_typed(&browser).boxed_local(),
        failed_edit_is_back_in_its_editor(&browser).boxed_local(),
        reason_survives_a_database_outage(&browser).boxed_local(),
        reason_survives_a_restart_with_a_new_token(&browser).boxed_local(),
        edit_survives_a_restart_with_the_same_token(&browser).boxed_local(),
    ])
    .await;
    browser.close().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn failed_or_abandoned_text_can_be_sent_again_or_dropped() {
    let browser = Browser::start().await;
    run_all([
        failed_edit_on_a_quorum_queue_can_be_repeated(&browser).boxed_local(),
        editor_without_a_snapshot_reads_the_queue(&browser).boxed_local(),
        browser_history_leads_back_to_a_refused_edit(&browser).boxed_local(),
        draft_is_marked_and_can_be_dropped(&browser).boxed_local(),
        long_reason_is_refused_or_visibly_shortened(&browser).boxed_local(),
    ])
    .await;
    browser.close().await;
}

async fn open_editor(browser: &Browser, console: &Console, scene: &Scene) {
    visit(browser, console, &scene.page).await;
    browser.click("o-1").await;
    browser.click("Edit and replay…").await;
}

async fn marks_in_a_body_arrive_as_typed(browser: &Browser) {
    let scene = Scene::new("marks").await;
    scene.fail([letter(1)]).await;
    let console = scene.console(&[]).await;
    open_editor(browser, &console, &scene).await;
    browser.paste("body", MARKED).await;
    browser.click("Preview replay").await;
    browser.sees("pre", "\\u{200f}").await;
    // The page must hold the text by itself, as in a browser without scripts.
    browser.evaluate("sessionStorage.clear()").await;
    browser.click("Go back").await;
    browser.has_value("body", MARKED).await;
    browser.click("Preview replay").await;
    confirm(browser, "Replay 1 edited message").await;
    assert_eq!(scene.messages(&scene.queue).await[0].body(), MARKED);
    scene.close().await;
}

async fn marks_in_a_reason_or_search_stay_as_typed(browser: &Browser) {
    let scene = Scene::new("marks").await;
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("waits", is_waiting).await;
    let console = console_on(&scene, &database).await;
    visit(browser, &console, &instance("waits")).await;
    browser.paste("reason", MARKED).await;
    browser.click("Cancel instance…").await;
    browser.sees("#confirm", "Cancel 1 instance").await;
    browser.evaluate("sessionStorage.clear()").await;
    browser.click("Go back").await;
    browser.has_value("reason", MARKED).await;

    browser.open(&console.url("/search?search=a%E2%80%8Fb")).await;
    browser.has_value("search", "a\u{200f}b").await;
    scene.close().await;
}

async fn failed_edit_is_back_in_its_editor(browser: &Browser) {
    let scene = Scene::new("failed-edit").await;
    scene.fail([letter(1)]).await;
    let console = scene.console(&[]).await;
    open_editor(browser, &console, &scene).await;
    browser.fill("body", EDITED).await;
    browser.click("Preview replay").await;
    scene.mq.delete_queue(&scene.queue).await.unwrap();
    browser.click("Replay 1 edited message").await;
    browser.sees("#state", "failed").await;
    browser.evaluate("sessionStorage.clear()").await;
    browser.click("Back").await;
    browser.has_value("body", EDITED).await;

    // Cancel is the way back to the original.
    console.until(&scene.page, "o-1").await;
    browser.fill("body", "{}").await;
    browser.click("Cancel").await;
    browser.click("Edit and replay…").await;
    browser.until("document.querySelector('textarea')?.value.includes('Customer-1')").await;
    scene.close().await;
}

/// Previews an edit of the only dead letter in a quorum queue.
async fn preview_on_quorum_queue(browser: &Browser) -> (Scene, Console) {
    let scene = Scene::with("quorum-edit", Queue::quorum_dead_letters).await;
    scene.fail([letter(1)]).await;
    let console = Console::start(&mut scene.command(&[])).await;
    console.post(&console.until("/", "Read quorum queues").await.form("/quorum"), "").await;
    open_editor(browser, &console, &scene).await;
    browser.fill("body", EDITED).await;
    browser.click("Preview replay").await;
    browser.sees("#confirm", "Replay 1 edited message").await;
    (scene, console)
}

async fn replay_edit_again(browser: &Browser, scene: Scene) {
    browser
        .until("document.querySelector('textarea') && !document.querySelector('main .bad')")
        .await;
    browser.click("Preview replay").await;
    confirm(browser, "Replay 1 edited message").await;
    assert_eq!(scene.messages(&scene.queue).await[0].body(), EDITED);
    scene.holds(&scene.dlq, 0).await;
    scene.close().await;
}

async fn failed_edit_on_a_quorum_queue_can_be_repeated(browser: &Browser) {
    let (scene, _console) = preview_on_quorum_queue(browser).await;
    scene.mq.delete_queue(&scene.queue).await.unwrap();
    browser.click("Replay 1 edited message").await;
    browser.sees("#state", "failed").await;
    scene.mq.declare_queue(&Queue::new(&*scene.queue).classic()).await.unwrap();
    browser.click("Back").await;
    replay_edit_again(browser, scene).await;
}

async fn editor_without_a_snapshot_reads_the_queue(browser: &Browser) {
    let (scene, console) = preview_on_quorum_queue(browser).await;
    browser.click("Go back").await;
    browser.has_value("body", EDITED).await;
    let editor = browser.evaluate("location.pathname + location.search").await;
    let address = console.address.to_string();
    let console = console.restart(&mut scene.command(&["--listen", &address])).await;
    visit(browser, &console, editor.as_str().unwrap()).await;
    browser.click("Read queue").await;
    replay_edit_again(browser, scene).await;
}

async fn browser_history_leads_back_to_a_refused_edit(browser: &Browser) {
    let scene = Scene::new("history").await;
    scene.fail([letter(1)]).await;
    let console = scene.console(&[]).await;
    open_editor(browser, &console, &scene).await;
    browser.fill("body", "{").await;
    browser.click("Preview replay").await;
    browser.sees("[role=alert]", "JSON").await;
    browser.fill("body", EDITED).await;
    browser.click("Preview replay").await;
    browser.sees("#confirm", "Replay 1 edited message").await;
    browser.evaluate("history.back()").await;
    replay_edit_again(browser, scene).await;
}

async fn draft_is_marked_and_can_be_dropped(browser: &Browser) {
    const UNMARKED: &str = "!document.body.innerText.includes('unsent draft')";
    let scene = Scene::new("draft").await;
    scene.fail([letter(1)]).await;
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("waits", is_waiting).await;
    let console = console_on(&scene, &database).await;
    open_editor(browser, &console, &scene).await;
    browser.sees("h1", "Edit o-1").await;
    let editor = browser.evaluate("location.href").await;
    let body = browser.evaluate("document.querySelector('textarea').value").await;
    for (page, field, original) in [
        (editor.as_str().unwrap(), "body", body.as_str().unwrap()),
        (&console.url(&instance("waits")), "reason", ""),
    ] {
        browser.open(page).await;
        browser.until(UNMARKED).await;
        browser.fill(field, "17").await;
        browser.click("Overview").await;
        browser.open(page).await;
        browser.has_value(field, "17").await;
        browser.sees(".badge", "unsent draft").await;
        browser.click("Drop draft").await;
        browser.has_value(field, original).await;
        browser.until(UNMARKED).await;
    }
    scene.close().await;
}

async fn long_reason_is_refused_or_visibly_shortened(browser: &Browser) {
    let scene = Scene::new("long").await;
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("waits", is_waiting).await;
    let console = console_on(&scene, &database).await;
    let longest = format!("{}end", "é".repeat(986));
    visit(browser, &console, &instance("waits")).await;
    browser.paste("reason", &format!("{longest}!")).await;
    browser.click("Cancel instance…").await;
    browser.sees("[role=alert]", "at most 989 characters").await;
    browser.paste("reason", &longest).await;
    browser.click("Cancel instance…").await;
    confirm(browser, "Cancel 1 instance").await;
    browser.sees("dd", &longest).await;
    browser.click("Sagas").await;
    browser.sees("tbody", "é … é").await;
    scene.close().await;
}

async fn reason_survives_a_database_outage(browser: &Browser) {
    let (scene, database) = (Scene::new("outage").await, Database::postgres().await);
    let checkout = Checkout::new(PgPool::connect(&database.url).await.unwrap()).await;
    checkout.start("waits", is_waiting).await;
    let mut proxy = Proxy::in_front_of(&database.url).await;
    let url = proxy.url_for(&database.url);
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", url)).await;
    visit(browser, &console, &instance("waits")).await;
    browser.fill("reason", "fraud").await;
    proxy.cut().await;
    browser.sees("[role=alert]:not([hidden])", "The database is unavailable").await;
    browser.has_value("reason", "fraud").await;

    proxy.restore().await;
    browser.until("!document.querySelector('[role=alert]:not([hidden])')").await;
    browser.click("Cancel instance…").await;
    browser.sees("dd", "fraud").await;
    proxy.cut().await;
    browser.click("Cancel 1 instance").await;
    browser.click("Back").await;
    browser.sees("[role=alert]:not([hidden])", "The database is unavailable").await;
    browser.has_value("reason", "fraud").await;
    scene.close().await;
}

async fn reason_survives_a_restart_with_a_new_token(browser: &Browser) {
    let scene = Scene::new("restart").await;
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("waits", is_waiting).await;
    let mut console = console_on(&scene, &database).await;
    visit(browser, &console, &instance("waits")).await;
    browser.fill("reason", "fraud").await;
    console.kill();
    let mut command = scene.command(&["--listen", &console.address.to_string()]);
    let console = Console::start(command.env("ACEMQ_DATABASE_URL", &database.url)).await;
    browser.sees("[role=alert]:not([hidden])", "sign in again").await;
    browser.click("Cancel instance…").await;
    browser.fill("token", &format!("{}{ENTER}", console.token)).await;
    browser.has_value("reason", "fraud").await;
    browser.click("Cancel instance…").await;
    confirm(browser, "Cancel 1 instance").await;
    browser.sees("dd", "cancelled: fraud").await;
    assert_eq!(browser.evaluate("sessionStorage.length").await, 0);
    scene.close().await;
}

async fn edit_survives_a_restart_with_the_same_token(browser: &Browser) {
    const TOKEN: &str = "0123456789abcdef";
    let scene = Scene::new("restart").await;
    scene.fail([letter(1)]).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, TOKEN).unwrap();
    let start = async |address: &str| {
        let mut command = scene.command(&["--listen", address]);
        let console =
            Console::start_with(command.arg("--token-file").arg(file.path()), Some(TOKEN)).await;
        console.until(&scene.page, "o-1").await;
        console.until(&scene.page, "Read queue").await;
        console
    };
    let mut console = start("0").await;
    open_editor(browser, &console, &scene).await;
    browser.fill("body", EDITED).await;
    console.kill();
    let _console = start(&console.address.to_string()).await;
    browser.click("Preview replay").await;
    browser.sees("[role=alert]", "still holds this message").await;
    browser.click("Preview replay").await;
    confirm(browser, "Replay 1 edited message").await;
    assert_eq!(scene.messages(&scene.queue).await[0].body(), EDITED);
    scene.close().await;
}
