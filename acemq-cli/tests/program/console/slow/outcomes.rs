//! An outcome or a refusal gives its true reason, in words for people.

use acemq::{OutboxRelay, Queue};
use acemq_sql::SqlOutbox;
use futures_util::FutureExt as _;
use lapin::{
    Connection, ConnectionProperties,
    types::{AMQPValue, FieldTable},
};
use sqlx::SqlitePool;
use testkit::{BrokerVersion, VirtualHost};

use super::{console_on, instance, run_all, visit};
use crate::{
    checkout::{Checkout, is_halted, is_over, is_waiting},
    console::{
        browser::confirm,
        running::Console,
        scene::{Letter, Scene, letter},
        webdriver::{Browser, ENTER},
    },
    database::Database,
};

/// No text of the page has a time with a fraction of a second.
const WHOLE_SECONDS: &str = r"!/:\d\d\.\d+Z/.test(document.body.innerText)";

#[tokio::test]
#[ignore = "slow"]
async fn outcomes_and_refusals_give_their_true_reason() {
    let browser = Browser::start().await;
    run_all([
        replay_beside_a_held_message_is_partly_done(&browser, false).boxed_local(),
        replay_beside_a_held_message_is_partly_done(&browser, true).boxed_local(),
        answer_counts_the_hidden_results_in_trouble(&browser).boxed_local(),
        retry_all_beside_another_operator_is_partly_done(&browser).boxed_local(),
        resume_all_beside_another_operator_is_partly_done(&browser).boxed_local(),
        replay_to_an_unwatched_queue_is_refused(&browser).boxed_local(),
        refused_read_is_explained_on_every_page(&browser).boxed_local(),
        rate_of_zero_is_refused_in_plain_words(&browser).boxed_local(),
        preview_beside_a_running_action_says_to_wait(&browser).boxed_local(),
        second_cancel_says_that_it_is_compensating(&browser).boxed_local(),
        ids_keep_their_case(&browser).boxed_local(),
        times_are_in_seconds(&browser).boxed_local(),
        retried_record_has_no_failed_attempts(&browser).boxed_local(),
        pages_of_a_record_and_a_message_update_themselves(&browser).boxed_local(),
    ])
    .await;
    browser.close().await;
}

async fn confirm_four_of_five(browser: &Browser, title: &str, reason: &str) {
    browser.click(title).await;
    browser.sees("#state", "partly done").await;
    browser.sees(".progress", "4 of 5").await;
    browser.sees("[role=alert]", reason).await;
    browser.click("Activity").await;
    browser.sees("tbody", "partly done").await;
}

async fn stuck_records(count: u32) -> Database {
    let database = Database::sqlite();
    database.with_table().await;
    database.add("orders", count).await;
    let stick = "UPDATE acemq_outbox SET id = 'r-' || body, attempts = 10, last_error = 'no queue'";
    database.run(stick).await;
    database
}

async fn managed(name: &str) -> (VirtualHost, Scene) {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let scene = Scene::on(host.url(), name, |queue| queue.classic().dead_letters()).await;
    (host, scene)
}

async fn answer_counts_the_hidden_results_in_trouble(browser: &Browser) {
    let (host, scene) = managed("hidden").await;
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("88002", is_over).await;
    checkout.start("refused-88002", is_halted).await;
    checkout.start("healthy-88002", is_over).await;
    SqlOutbox::new(checkout.pool.clone()).create_table_if_absent().await.unwrap();
    database.add("mail", 1).await;
    database.run("UPDATE acemq_outbox SET id = 'receipt-88002', attempts = 10").await;
    scene.fail([(letter(1).0.with_message_id("order-88002".into()), b"{}".into())]).await;
    let mut command = scene.command(&["--management", &host.management_url()]);
    let console = Console::start(command.env("ACEMQ_DATABASE_URL", &database.url)).await;
    visit(browser, &console, "/search?search=checkout/88002").await;
    browser.sees("#answer.ok", "is completed").await;
    browser.fill("search", &format!("88002{ENTER}")).await;
    browser.sees("#answer.warning", "is completed; 3 hidden results are in trouble").await;
    browser.click("Search loosely").await;
    browser.sees(".timeline", "dead-lettered").await;
}

async fn replay_beside_a_held_message_is_partly_done(browser: &Browser, has_management: bool) {
    let (host, scene) = managed("held").await;
    scene.fail((1..=5).map(letter)).await;
    let flags = ["--management", &host.management_url()];
    let console = scene.console(if has_management { &flags } else { &[] }).await;
    visit(browser, &console, &scene.page).await;
    browser.click("Replay all…").await;
    browser.sees("#confirm", "Replay 5 messages").await;
    let other = Connection::connect(&scene.url, ConnectionProperties::default()).await.unwrap();
    let channel = other.create_channel().await.unwrap();
    let held = channel.basic_get(scene.dlq.as_str().into(), Default::default()).await.unwrap();
    assert!(held.is_some());
    confirm_four_of_five(browser, "Replay 5 messages", "held by another client").await;
    assert_eq!(console.events(), ["replay started", "replay partial"]);
    other.close(200, "OK".into()).await.unwrap();
    scene.holds(&scene.dlq, 1).await;
    scene.close().await;
}

async fn retry_all_beside_another_operator_is_partly_done(browser: &Browser) {
    let (scene, database) = (Scene::new("partly").await, stuck_records(5).await);
    let console = console_on(&scene, &database).await;
    visit(browser, &console, "/outbox").await;
    browser.click("Retry all…").await;
    browser.sees("#confirm", "Retry 5 outbox records").await;
    database.run("DELETE FROM acemq_outbox WHERE id = 'r-3'").await;
    confirm_four_of_five(browser, "Retry 5 outbox records", "no longer stuck").await;
    scene.close().await;
}

async fn resume_all_beside_another_operator_is_partly_done(browser: &Browser) {
    let scene = Scene::new("partly").await;
    let (checkout, database) = Checkout::on_sqlite().await;
    for number in 1..=5 {
        checkout.start(&format!("refused-{number}"), is_halted).await;
    }
    let console = console_on(&scene, &database).await;
    visit(browser, &console, "/sagas").await;
    browser.click("Resume all…").await;
    browser.sees("#confirm", "Resume 5 instances").await;
    _ = checkout.saga.instances().resume("refused-3").await.unwrap();
    confirm_four_of_five(browser, "Resume 5 instances", "changed since the preview").await;
    scene.close().await;
}

/// A message that the broker has dead-lettered from this queue.
fn rejected_in(queue: &str, number: u64) -> Letter {
    let (properties, body) = letter(number);
    let mut death = FieldTable::default();
    for (name, value) in [("queue", queue), ("reason", "rejected")] {
        death.insert(name.into(), AMQPValue::LongString(value.into()));
    }
    let mut headers = FieldTable::default();
    let deaths = vec![AMQPValue::FieldTable(death)];
    headers.insert("x-death".into(), AMQPValue::FieldArray(deaths.into()));
    (properties.with_headers(headers), body)
}

async fn replay_to_an_unwatched_queue_is_refused(browser: &Browser) {
    let (scene, other) = (Scene::new("orders").await, Scene::new("payouts").await);
    scene.fail([rejected_in(&other.queue, 1), letter(2)]).await;
    let console = scene.console(&[]).await;
    let refusal = format!("1 message to \"{}\", which the console does not watch", other.queue);
    for clicks in
        [&["Replay all…"][..], &["o-1", "Replay…"], &["o-1", "Edit and replay…", "Preview replay"]]
    {
        visit(browser, &console, &scene.page).await;
        for text in clicks {
            browser.click(text).await;
        }
        browser.sees("[role=alert]", &refusal).await;
    }
    visit(browser, &console, &scene.page).await;
    browser.evaluate("document.querySelector('#tick-all').click()").await;
    browser.click("Replay selected…").await;
    browser.sees("[role=alert]", &refusal).await;
    browser.until("document.querySelectorAll('tbody :checked').length == 2").await;
    assert!(console.audit().is_empty());
    drop(console);

    // A dead-letter queue on the command line stands for its work queue.
    let console = scene.console(&[&other.dlq]).await;
    visit(browser, &console, &scene.page).await;
    browser.click("Replay all…").await;
    confirm(browser, "Replay 2 messages").await;
    assert_eq!(other.ids(&other.queue).await, ["o-1"]);
    scene.close().await;
    other.close().await;
}

async fn refused_read_is_explained_on_every_page(browser: &Browser) {
    const REFUSAL: &str = "safely: it is an auto-delete queue";
    let scene = Scene::new("refused").await;
    scene.mq.delete_queue(&scene.dlq).await.unwrap();
    scene.mq.declare_queue(&Queue::new(&*scene.dlq).classic().auto_delete()).await.unwrap();
    scene.fail([letter(1)]).await;
    let console = Console::start(&mut scene.command(&[])).await;
    visit(browser, &console, &scene.page).await;
    browser.sees("[role=alert]", "was not read").await;
    browser.click("Read queue").await;
    browser.sees("[role=alert]", REFUSAL).await;
    browser.sees("main", "Not read yet").await;
    browser.click("Overview").await;
    browser.sees("#dead-letters", REFUSAL).await;
    browser.open(&console.url("/search?search=o-1")).await;
    browser.sees("#gaps", REFUSAL).await;
    assert_eq!(scene.ready(&scene.dlq).await, 1);
    scene.close().await;
}

async fn rate_of_zero_is_refused_in_plain_words(browser: &Browser) {
    let scene = Scene::new("rate").await;
    scene.fail([1, 2].map(letter)).await;
    let console = scene.console(&[]).await;
    visit(browser, &console, &scene.page).await;
    browser.click("Replay all…").await;
    browser.fill("rate", "0").await;
    // A click would stop at the browser's own check.
    browser.evaluate("document.querySelector('#confirm').form.submit()").await;
    browser.sees("[role=alert]", "Invalid rate.").await;
    browser.sees("[role=alert]", "a whole number from 1").await;
    scene.close().await;
}

async fn preview_beside_a_running_action_says_to_wait(browser: &Browser) {
    let scene = Scene::new("busy").await;
    scene.fail((0..200).map(letter)).await;
    let console = scene.console(&[]).await;
    let running = console.preview(&console.get(&scene.page).await.form("/replay")).await;
    console.confirm(&running, "rate=1", "running").await;
    visit(browser, &console, &scene.page).await;
    browser.click("Discard all…").await;
    browser.sees("[role=alert]", "Wait until it has finished").await;
    console.post(&format!("{running}/stop"), "").await;
    browser.sees("[role=alert]", "Preview it again").await;
    scene.close().await;
}

async fn waiting_instance(browser: &Browser, scene: &Scene) -> (Console, Database) {
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("waits", is_waiting).await;
    let console = console_on(scene, &database).await;
    visit(browser, &console, &instance("waits")).await;
    (console, database)
}

async fn second_cancel_says_that_it_is_compensating(browser: &Browser) {
    let scene = Scene::new("cancel").await;
    let (console, _database) = waiting_instance(browser, &scene).await;
    // Otherwise a live update could remove the form before it is submitted.
    browser.evaluate("XMLHttpRequest.prototype.send = () => {}").await;
    console.carry_out(&instance("waits").replace("instance", "cancel"), "reason=late", &[]).await;
    browser.fill("reason", &format!("fraud{ENTER}")).await;
    browser.sees("[role=alert]", "This instance is already compensating").await;
    scene.close().await;
}

async fn ids_keep_their_case(browser: &Browser) {
    let scene = Scene::new("case").await;
    let (console, database) = waiting_instance(browser, &scene).await;
    browser.fill("reason", &format!("fraud{ENTER}")).await;
    browser.sees("#confirm", "Cancel 1 instance").await;
    database.run("UPDATE acemq_saga SET updated_at = '2001-01-01 00:00:00.000000'").await;
    browser.click("Cancel 1 instance").await;
    browser.sees("[role=alert]", "checkout/waits has changed").await;

    // The name of a table starts this gap of a search.
    database.run("CREATE TABLE acemq_outbox (id TEXT)").await;
    browser.open(&console.url("/search?search=anything")).await;
    browser.sees("#gaps li", "acemq_outbox in").await;
    assert_eq!(browser.evaluate("document.body.innerText.includes('Acemq')").await, false);
    scene.close().await;
}

async fn times_are_in_seconds(browser: &Browser) {
    let scene = Scene::new("times").await;
    let (console, _database) = waiting_instance(browser, &scene).await;
    browser.sees("dt", "Times out").await;
    browser.until(WHOLE_SECONDS).await;
    browser.open(&console.url("/sagas")).await;
    browser.sees("tbody", "waits until").await;
    browser.until(WHOLE_SECONDS).await;
    browser.click("checkout/waits").await;
    browser.fill("reason", &format!("fraud{ENTER}")).await;
    browser.click("Cancel 1 instance").await;
    browser.sees("#state .done", "done").await;
    browser.until(WHOLE_SECONDS).await;
    browser.click("Back").await;
    browser.sees("dt", "Due").await;
    browser.until(WHOLE_SECONDS).await;
    scene.close().await;
}

async fn retried_record_has_no_failed_attempts(browser: &Browser) {
    let (scene, database) = (Scene::new("retried").await, stuck_records(1).await);
    let console = console_on(&scene, &database).await;
    visit(browser, &console, "/outbox/record?table=acemq_outbox&id=r-1").await;
    browser.click("Retry…").await;
    confirm(browser, "Retry 1 outbox record").await;
    browser.sees("#reason", "Retried after this error: no queue").await;
    browser.click("Trace").await;
    browser.sees(".timeline", "retried after this error: no queue").await;
    assert_eq!(browser.evaluate("document.body.innerText.includes('0 attempts')").await, false);
    scene.close().await;
}

async fn pages_of_a_record_and_a_message_update_themselves(browser: &Browser) {
    let (scene, database) = (Scene::new("live").await, Database::sqlite());
    let pool = SqlitePool::connect(&format!("{}?mode=rwc", database.url)).await.unwrap();
    let outbox = SqlOutbox::new(pool);
    outbox.create_table_if_absent().await.unwrap();
    database.add(&scene.queue, 1).await;
    database.run("UPDATE acemq_outbox SET id = 'r-1'").await;
    scene.fail([letter(1)]).await;
    let console = console_on(&scene, &database).await;
    visit(browser, &console, "/outbox/record?table=acemq_outbox&id=r-1").await;
    browser.sees("#status", "waiting").await;
    let relay = OutboxRelay::builder(&scene.mq, outbox).start();
    browser.sees("#status", "published").await;
    relay.close().await.unwrap();

    browser.open(&console.url(&scene.page)).await;
    browser.click("o-1").await;
    browser.sees("#body", "Customer-1").await;
    console.carry_out(&console.get(&scene.page).await.form("/replay"), "", &[]).await;
    browser.sees("[role=alert]", "replayed or discarded").await;
    scene.close().await;
}
