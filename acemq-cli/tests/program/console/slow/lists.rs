//! A list reaches everything that needs attention, and keeps the operator's place.

use std::{collections::BTreeSet, fs};

use acemq::OutboxRelay;
use acemq_sql::SqlOutbox;
use futures_util::FutureExt as _;
use sqlx::PgPool;

use super::{console_on, instance, run_all, visit};
use crate::{
    checkout::{Checkout, is_halted},
    console::{
        browser::{FITS, NO_BACKTICKS, confirm},
        running::Console,
        scene::{Scene, letter},
        webdriver::{Browser, ENTER},
    },
    database::Database,
};

#[tokio::test]
#[ignore = "slow"]
async fn lists_reach_every_item_and_keep_their_place() {
    let browser = Browser::start().await;
    let (scene, database) = (Scene::new("sagas").await, many_sagas().await);
    // Nothing changes, and each sample would read every instance.
    let mut command = scene.command(&["--refresh", "1h"]);
    let sagas = Console::start(command.env("ACEMQ_DATABASE_URL", &database.url)).await;
    run_all([
        discard_stays_in_activity(&browser).boxed_local(),
        activity_says_that_its_log_is_cut(&browser).boxed_local(),
        failing_record_is_listed_with_its_error(&browser).boxed_local(),
        overview_leads_to_overdue_instances(&browser, &sagas).boxed_local(),
        pages_have_each_instance_once(&browser, &sagas).boxed_local(),
        saga_preview_returns_to_its_tab(&browser, &sagas).boxed_local(),
        step_names_do_not_break(&browser, &sagas).boxed_local(),
        outbox_rows_are_readable(&browser).boxed_local(),
        filter_keeps_the_order(&browser).boxed_local(),
        replay_preview_returns_to_its_ticks_and_filter(&browser).boxed_local(),
        retry_preview_returns_to_its_page(&browser).boxed_local(),
    ])
    .await;
    browser.close().await;
    scene.close().await;
}

/// 250 halted, 450 running and 210 overdue instances, which have last changed in that order.
async fn many_sagas() -> Database {
    let database = Database::postgres().await;
    let checkout = Checkout::new(PgPool::connect(&database.url).await.unwrap()).await;
    checkout.start("refused", is_halted).await;
    _ = checkout.saga.start("new", &700).await.unwrap();
    for (original, name, count, changed, due) in [
        ("refused", "refused", 250, "-3 hours", "NULL"),
        ("new", "healthy", 450, "-20 minutes", "'1 hour'"),
        ("new", "late", 210, "-10 minutes", "'-5 minutes'"),
    ] {
        let copy = format!(
            "INSERT INTO acemq_saga (instance, saga, steps, status, state, version, claims, \
             created_at, updated_at, due_at) SELECT 'checkout/{name}-' || n, saga, steps, status, \
             state, version, claims, created_at, \
             updated_at + interval '{changed}' + n * interval '1 ms', updated_at + {due}::interval \
             FROM acemq_saga, generate_series(1, {count}) n WHERE instance = 'checkout/{original}'"
        );
        database.run(&copy).await;
    }
    database.run("DELETE FROM acemq_saga WHERE instance NOT LIKE '%-%'").await;
    database
}

async fn discard_stays_in_activity(browser: &Browser) {
    let (scene, database) = (Scene::new("activity").await, Database::sqlite());
    scene.fail([letter(1)]).await;
    database.with_table().await;
    database.add("orders", 1).await;
    let console = console_on(&scene, &database).await;
    console.until(&scene.page, "o-1").await;
    let list = console.until(&scene.page, "Read queue").await;
    console.carry_out(&list.form("/discard"), "", &[]).await;
    for _ in 0..50 {
        database.run("UPDATE acemq_outbox SET attempts = 10").await;
        console.carry_out("/outbox/retry?table=acemq_outbox", "", &[]).await;
    }
    visit(browser, &console, "/actions").await;
    browser.click("Next").await;
    browser.click("Discard 1 message").await;
    browser.sees("a", "Download discarded messages").await;
    let download = browser.evaluate("document.querySelector('[href$=jsonl]').pathname").await;
    assert!(console.get(download.as_str().unwrap()).await.body.contains("Customer-1"));
    scene.close().await;
}

async fn activity_says_that_its_log_is_cut(browser: &Browser) {
    let scene = Scene::new("activity").await;
    let log = tempfile::NamedTempFile::new().unwrap();
    fs::write(&log, "x".repeat(9 << 20)).unwrap();
    let console = Console::start(scene.command(&[]).arg("--audit-log").arg(log.path())).await;
    visit(browser, &console, "/actions").await;
    browser.sees("main", "Earlier actions are only in the audit log").await;
    scene.close().await;
}

async fn failing_record_is_listed_with_its_error(browser: &Browser) {
    const OLD: &str = "UPDATE acemq_outbox SET created_at = now() - interval '1 hour'";
    let (scene, database) = (Scene::new("failing").await, Database::postgres().await);
    let outbox = SqlOutbox::new(PgPool::connect(&database.url).await.unwrap());
    outbox.create_table_if_absent().await.unwrap();
    let missing = testkit::unique("missing");
    database.add(&missing, 1).await;
    database.run(&format!("{OLD}, id = 'r-1', attempts = 10, last_error = 'earlier'")).await;
    let console = console_on(&scene, &database).await;
    visit(browser, &console, "/outbox").await;
    browser.click("Retry…").await;
    confirm(browser, "Retry 1 outbox record").await;

    let relay = OutboxRelay::builder(&scene.mq, outbox).start();
    browser.click("Overview").await;
    browser.sees("#outbox", "1 failing").await;
    browser.sees("#findings", "1 failing record").await;
    relay.close().await.unwrap();
    // As if it had the ordering key of the failing record.
    database.add(&missing, 1).await;
    database.run(OLD).await;
    browser.sees("#findings", "may wait behind a failing record").await;
    browser.click("Open the outbox").await;
    browser.sees("tbody .badge", "failing").await;
    browser.sees("tbody td:nth-child(3)", &missing).await;
    browser.until("!document.querySelector('tbody button')").await;
    browser.click("r-1").await;
    browser.sees("#reason", &missing).await;
    scene.close().await;
}

async fn overview_leads_to_overdue_instances(browser: &Browser, console: &Console) {
    visit(browser, console, "/").await;
    browser.sees("#findings", "that no worker has claimed when due").await;
    browser.sees(".tile.bad", "460").await;
    browser.until(NO_BACKTICKS).await;
    browser.click("210 overdue instances").await;
    browser.sees("tbody tr:first-child", "late-1").await;
    let badges = "[...document.querySelectorAll('tbody .badge')]";
    browser.until(&format!("{badges}.every(it => it.innerText == 'overdue')")).await;
    browser.click("checkout/late-1").await;
    browser.sees("#status", "overdue").await;
}

async fn pages_have_each_instance_once(browser: &Browser, console: &Console) {
    const NAMES: &str = "[...document.querySelectorAll('tbody a')].map(it => it.innerText)";
    for (tab, count) in [("halted", 250_usize), ("running", 450), ("overdue", 210), ("open", 910)] {
        visit(browser, console, &format!("/sagas?status={tab}")).await;
        browser.sees(".tabs [aria-current]", &format!("{tab} {count}")).await;
        let mut names = Vec::new();
        for page in 0..count.div_ceil(200) {
            if page > 0 {
                browser.click("Next").await;
                browser.sees("main", &format!("Showing {} to", page * 200 + 1)).await;
            }
            names.extend(
                serde_json::from_value::<Vec<String>>(browser.evaluate(NAMES).await).unwrap(),
            );
        }
        browser.until("!document.querySelector('[rel=next]')").await;
        assert_eq!((names.len(), BTreeSet::from_iter(&names).len()), (count, count), "{tab}");
    }
}

async fn saga_preview_returns_to_its_tab(browser: &Browser, console: &Console) {
    for (page, button) in [
        ("/sagas?status=halted&saga=checkout&page=2", "Resume all…"),
        (&*instance("refused-7"), "Resume all at this step…"),
    ] {
        visit(browser, console, page).await;
        browser.click(button).await;
        browser.click("Go back").await;
        browser.until(&format!("location.href == '{}'", console.url(page))).await;
    }
}

async fn step_names_do_not_break(browser: &Browser, console: &Console) {
    visit(browser, console, "/sagas?status=halted").await;
    browser.sees("[data-label=Step]", "points").await;
    let lines = "(() => {
        const [name, , step, reason] = document.querySelector('tbody tr').cells;
        name.firstElementChild.textContent = 'checkout/0195f3a2-7b1c-7e55-9d40-3c2b1a0f9e8d';
        reason.textContent = 'the account is locked '.repeat(9);
        const text = document.createTreeWalker(step, NodeFilter.SHOW_TEXT).nextNode();
        text.data = 'award_loyalty_points';
        const range = new Range();
        range.selectNode(text);
        return [range.getClientRects().length, document.documentElement.scrollWidth <= innerWidth];
    })()";
    for width in [1024, 1280] {
        browser.resize(width).await;
        assert_eq!(browser.evaluate(lines).await, serde_json::json!([1, true]), "{width}");
    }
}

async fn outbox_rows_are_readable(browser: &Browser) {
    const ID: &str = "0195f3a2-7b1c-7e55-9d40-3c2b1a0f9e8d";
    const LINES: &str = "(text => {
        const texts = document.createTreeWalker(document.querySelector('tbody'), NodeFilter.SHOW_TEXT);
        while (!texts.nextNode().data.startsWith(text));
        const range = new Range();
        range.selectNode(texts.currentNode);
        return range.getClientRects().length;
    })";
    let (scene, database) = (Scene::new("rows").await, Database::sqlite());
    let key = "billing.eu-central.invoice.payment-reminder.second-notice.requested.v2";
    let error = format!("unroutable: no queue is bound to {key}; {}", "declare one, ".repeat(20));
    database.with_table().await;
    database.add(key, 1).await;
    let stick =
        format!("UPDATE acemq_outbox SET id = '{ID}', attempts = 10, last_error = '{error}'");
    database.run(&stick).await;
    let console = console_on(&scene, &database).await;
    visit(browser, &console, "/outbox").await;
    for (width, most) in [(360, 7), (1024, 6), (1920, 4), (1280, 4)] {
        browser.resize(width).await;
        let is_readable = format!("{LINES}('{ID}') == 1 && {LINES}('unroutable') <= {most}");
        browser.until(&format!("{is_readable} && {FITS}")).await;
    }
    scene.close().await;
}

async fn filter_keeps_the_order(browser: &Browser) {
    let scene = Scene::new("order").await;
    scene.fail((1..=4).map(letter)).await;
    let console = scene.console(&[]).await;
    visit(browser, &console, &format!("{}?sort=oldest", scene.page)).await;
    browser.fill("search", &format!("declined{ENTER}")).await;
    browser.sees("mark", "declined").await;
    browser.sees("tbody tr:first-child", "o-1").await;
    browser.click("Clear").await;
    browser.sees("tbody", "o-3").await;
    browser.sees("tbody tr:first-child", "o-1").await;
    scene.close().await;
}

async fn replay_preview_returns_to_its_ticks_and_filter(browser: &Browser) {
    const TICKED: &str = "[...document.querySelectorAll('tbody :checked')].map(it => it.ariaLabel)";
    let scene = Scene::new("ticks").await;
    scene.fail((1..=90).map(letter)).await;
    let console = scene.console(&[]).await;
    let is_on_second_page = async || {
        browser.sees("tbody tr:first-child", "o-14").await;
        browser.has_value("search", "declined").await;
    };
    visit(browser, &console, &format!("{}?search=declined", scene.page)).await;
    browser.click("Next").await;
    is_on_second_page().await;
    browser.press("jxjjx").await;
    browser.click("Replay selected…").await;
    browser.click("Go back").await;
    is_on_second_page().await;
    browser.until(&format!("{TICKED} == 'Select o-14,Select o-11'")).await;

    browser.click("o-13").await;
    browser.click("Replay…").await;
    browser.click("Go back").await;
    browser.sees("h1", "o-13").await;
    browser.click("Replay…").await;
    confirm(browser, "Replay 1 message").await;
    is_on_second_page().await;
    assert_eq!(scene.ids(&scene.queue).await, ["o-13"]);
    scene.close().await;
}

async fn retry_preview_returns_to_its_page(browser: &Browser) {
    let (scene, database) = (Scene::new("pages").await, Database::sqlite());
    database.with_table().await;
    database.add("orders", 51).await;
    database.run("UPDATE acemq_outbox SET attempts = 10").await;
    let console = console_on(&scene, &database).await;
    visit(browser, &console, "/outbox?table=acemq_outbox&page=2").await;
    browser.click("Retry…").await;
    browser.click("Go back").await;
    browser.until("document.querySelectorAll('tbody button').length == 1").await;
    browser.click("Retry…").await;
    confirm(browser, "Retry 1 outbox record").await;
    browser.until("document.querySelectorAll('tbody button').length == 50").await;
    scene.close().await;
}
