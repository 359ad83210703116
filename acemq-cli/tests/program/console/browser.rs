//! Each flow in headless Chromium, against RabbitMQ and PostgreSQL.

use std::io::Write as _;

use acemq::{
    HandlerError, Saga,
    outbox::OutboxStore as _,
    saga::{SagaStatus, StepContext},
};
use acemq_sql::{SqlOutbox, SqlSagaStore};
use flate2::{Compression, write::GzEncoder};
use sqlx::PgPool;
use testkit::{PostgresDatabase, Proxy, eventually};

use super::{
    PATIENCE,
    running::Console,
    scene::{Scene, headers, letter},
    webdriver::{Browser, ENTER},
};
use crate::checkout::no_undo;

/// Leaves an attribute or a text area, and adds an element, wherever it is not escaped.
const MARKUP: &str = "\"></textarea></title><u id=x>";
const NO_MARKUP: &str = "!document.getElementById('x')";
pub(super) const NO_BACKTICKS: &str = "!document.body.innerText.includes('`')";
pub(super) const FITS: &str = "document.documentElement.scrollWidth <= innerWidth";

pub(super) async fn sign_in(browser: &Browser, console: &Console) {
    browser.open(&console.url(&format!("/?token={}", console.token))).await;
    browser.until("location.search == ''").await;
}

/// Confirms the preview with this title, and waits until the action is done.
pub(super) async fn confirm(browser: &Browser, title: &str) {
    browser.sees("#confirm", title).await;
    browser.until(&format!("{NO_MARKUP} && {NO_BACKTICKS}")).await;
    browser.click(title).await;
    browser.sees("#state .done", "done").await;
    browser.click("Back").await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and Chromium"]
async fn markup_in_message_is_escaped_and_fits_phone() {
    let scene = Scene::new(&format!("{MARKUP} ?#%")).await;
    let browser = Browser::start().await;
    let marked = |name: &str| format!("{MARKUP}{name}");
    let own = [
        "id",
        "type",
        "correlation",
        "causation",
        "origin",
        "error",
        "claim",
        "ordering-key",
        "route",
        "original-exchange",
        "original-routing-key",
    ];
    let names = own.map(|name| format!("x-acemq-{name}"));
    let names = [&names[..], &["acemq-replayed-from".to_owned(), marked("name")]].concat();
    let values: Vec<_> = names.iter().map(|name| marked(name)).collect();
    let mut pairs: Vec<_> = names.iter().zip(&values).map(|(name, it)| (&**name, &**it)).collect();
    pairs.extend([("acemq-replay-count", "1"), ("reversed", "a\u{202e}b")]);
    let set = ["text/html;", "encoding", "reply", "app"].map(|name| format!("{name}{MARKUP}"));
    let properties = headers(&pairs)
        .with_content_type(set[0].as_str().into())
        .with_content_encoding(set[1].as_str().into())
        .with_reply_to(set[2].as_str().into())
        .with_app_id(set[3].as_str().into());
    let body = format!("\n{MARKUP}<script>document.body.id = 'x'</script>{}", "w".repeat(300));
    let mut zipped = GzEncoder::new(Vec::new(), Compression::fast());
    zipped.write_all(br#"{"zipped":true}"#).unwrap();
    let zipped = (letter(2).0.with_content_encoding("gzip".into()), zipped.finish().unwrap());
    let binary = (lapin::BasicProperties::default(), b"\xff<u id=x>".to_vec());
    scene.fail([(properties, body.clone().into()), zipped, binary]).await;
    let console = scene.console(&[]).await;
    let is_safe = format!("{NO_MARKUP} && {FITS}");

    browser.resize(360).await;
    sign_in(&browser, &console).await;
    browser.sees("#dead-letters", &marked("x-acemq-error")).await;
    browser.sees("#findings", MARKUP).await;
    browser.until(&is_safe).await;
    for (id, shown) in [("o-2", "\"zipped\": true"), ("(no id)", "ff 3c 75")] {
        browser.open(&console.url(&scene.page)).await;
        browser.click(id).await;
        browser.sees("#body", shown).await;
        browser.until(&is_safe).await;
    }
    browser.click(&scene.dlq).await;
    browser.fill("search", &format!("{MARKUP}{ENTER}")).await;
    browser.until(&format!("location.search && {is_safe}")).await;
    browser.click("Search").await;
    browser.until("location.pathname == '/search'").await;
    browser.fill("search", &format!("{MARKUP}{ENTER}")).await;
    browser.sees("mark", MARKUP).await;
    browser.until(&is_safe).await;
    browser.click(&marked("x-acemq-id")).await;
    browser.sees("#headers", "a\\u{202e}b").await;
    let text = browser.evaluate("document.body.innerText").await;
    for shown in values.iter().chain(&set).chain([&body]) {
        assert!(text.as_str().unwrap().contains(shown.trim()), "{shown} is not in {text}");
    }
    browser.until(&is_safe).await;
    browser.click("Edit and replay…").await;
    browser.until(&format!("document.querySelector('textarea') && {is_safe}")).await;
    browser.click("Preview replay").await;
    // The message has an ordering key, but its queue is known to be unordered, despite the long name.
    browser.sees("body", "Replay 1 edited message").await;
    browser.until("!document.querySelector('[name=reorder]')").await;
    confirm(&browser, "Replay 1 edited message").await;
    assert_eq!(scene.messages(&scene.queue).await[0].body(), &body);
    browser.click("Activity").await;
    browser.sees("tbody", MARKUP).await;
    browser.until(&is_safe).await;
    browser.close().await;
    scene.close().await;
}

async fn charge(input: String, _: StepContext) -> Result<String, HandlerError> {
    Ok(input)
}

async fn refuse(_: String, _: StepContext) -> Result<(), HandlerError> {
    Err(HandlerError::from(acemq::fatal(format!("refused {MARKUP}"))))
}

mod soak {
    use super::*;

    #[tokio::test]
    #[ignore = "needs RabbitMQ and Chromium"]
    async fn keyboard_browse_replay_edit_discard_and_stop() {
        let scene = Scene::new("shop").await;
        let browser = Browser::start().await;
        scene.fail((1..=900).map(letter)).await;
        let console = scene.console(&[]).await;

        // A deep link survives signing in.
        browser.open(&console.url(&format!("{}?search=customer-77.", scene.page))).await;
        browser.fill("token", &format!("{}{ENTER}", console.token)).await;
        browser.sees("tbody", "o-77").await;
        browser.until("document.querySelectorAll('tbody tr').length == 1").await;
        browser.press("1").await;
        browser.sees("#findings", "holds 900 messages").await;
        browser.sees("#dead-letters", "order * timed out").await;
        scene.mq.send_to_queue(&scene.queue, "live").await.unwrap();
        browser.sees("#queues .chart + b", "1").await;
        scene.mq.purge_queue(&scene.queue).await.unwrap();

        let background = "getComputedStyle(document.body).backgroundColor";
        let before = browser.evaluate(background).await;
        browser.press(&format!("tj{ENTER}")).await;
        browser.sees("#snapshot", "Snapshot of 900 messages, taken").await;
        assert_ne!(browser.evaluate(background).await, before, "the theme is switched and kept");
        browser.press("n").await;
        browser.sees("tbody tr:first-child", "o-850 ").await;
        browser.press("p").await;
        browser.sees("tbody tr:first-child", "o-900 ").await;
        browser.press(&format!("/o-89{ENTER}")).await;
        browser.sees("tbody tr:first-child", "o-899 ").await;
        browser.press(&format!("jjjk{ENTER}")).await;
        browser.sees("#body", "\"order\": 898").await;

        browser.click("Replay…").await;
        confirm(&browser, "Replay 1 message").await;
        browser.has_value("search", "o-89").await;
        browser.click("Clear").await;
        browser.click("Failed ↓").await;
        browser.click("o-1").await;
        browser.click("Edit and replay…").await;
        browser.fill("body", "{\"order\":").await;
        browser.click("Preview replay").await;
        browser.sees("[role=alert]", "JSON").await;
        browser.fill("body", "{\n\"fixed\": \"é\"}").await;
        browser.click("Preview replay").await;
        confirm(&browser, "Replay 1 edited message").await;
        let replayed = scene.messages(&scene.queue).await;
        assert_eq!(replayed.iter().map(|it| it.id()).collect::<Vec<_>>(), ["o-898", "o-1"]);
        assert_eq!(replayed[1].body(), "{\n\"fixed\": \"é\"}");

        browser.click("order * timed out").await;
        browser.click("Discard all matching…").await;
        confirm(&browser, "Discard 300 messages").await;
        browser.sees("main", "No matches").await;
        scene.holds(&scene.dlq, 598).await;

        browser.click("Clear").await;
        browser.click("Failed ↑").await;
        browser.sees("tbody tr:first-child", "o-899 ").await;
        browser.press("jxjjx").await;
        browser.click("Discard selected…").await;
        browser.sees("#samples", "o-895").await;
        confirm(&browser, "Discard 2 messages").await;
        browser.click("Replay all…").await;
        browser.fill("rate", "1").await;
        browser.click("Replay 596 messages").await;
        browser.sees(".progress", "of 596").await;
        eventually("one is replayed", PATIENCE, async || scene.ready(&scene.queue).await > 2).await;
        browser.click("Stop").await;
        browser.sees("#state", "stopped").await;
        let rest = 598 - scene.ready(&scene.queue).await;
        browser.click("Back").await;
        browser.click("Replay all…").await;
        confirm(&browser, &format!("Replay {rest} messages")).await;
        browser.sees("main", "No dead letters").await;
        scene.holds(&scene.queue, 598).await;
        scene.holds(&scene.dlq, 0).await;

        browser.click("Activity").await;
        browser.sees("tbody", "Discard 300 messages").await;
        let ends: Vec<_> = console.events().into_iter().skip(1).step_by(2).collect();
        assert_eq!(
            ends,
            [
                "replay done",
                "edit-and-replay done",
                "discard done",
                "discard done",
                "replay stopped",
                "replay done"
            ]
        );
        browser.close().await;
        scene.close().await;
    }

    #[tokio::test]
    #[ignore = "needs RabbitMQ, PostgreSQL and Chromium"]
    async fn console_retries_outbox_and_resolves_sagas() {
        let database = PostgresDatabase::create().await;
        let scene = Scene::new("stores").await;
        let browser = Browser::start().await;
        let pool = PgPool::connect(database.url()).await.unwrap();
        let (outbox, sagas) = (SqlOutbox::new(pool.clone()), SqlSagaStore::new(pool.clone()));
        outbox.create_table_if_absent().await.unwrap();
        sagas.create_table_if_absent().await.unwrap();
        let (publisher, mut transaction) =
            (scene.mq.publisher::<u32>(MARKUP, MARKUP), pool.begin().await.unwrap());
        for number in 0..53 {
            let record = publisher.record(&number).id(format!("{MARKUP}{number}")).await.unwrap();
            outbox.add(&mut transaction, &record).await.unwrap();
        }
        transaction.commit().await.unwrap();
        let exhaust = sqlx::query("UPDATE acemq_outbox SET attempts = 10, last_error = $1");
        exhaust.bind(MARKUP).execute(&pool).await.unwrap();
        let saga = Saga::durable("booking", sagas)
            .external_step("charge", charge, no_undo)
            .external_compensation(refuse);
        let saga = saga.external_step("ship", refuse, no_undo).build().unwrap();
        for id in [MARKUP, "trip-2"] {
            _ = saga.run(id, &MARKUP.to_owned()).await.unwrap();
        }
        let mut proxies =
            [Proxy::in_front_of(&scene.url).await, Proxy::in_front_of(database.url()).await];
        let mut command = scene.command(&[]);
        command.env("ACEMQ_URL", proxies[0].url_for(&scene.url));
        command.env("ACEMQ_DATABASE_URL", proxies[1].url_for(database.url()));
        let mut console = Console::start(&mut command).await;

        sign_in(&browser, &console).await;
        browser.sees("#outbox", "53 stuck; the oldest record is").await;
        browser.sees("#sagas", MARKUP).await;
        browser.sees("#dead-letters", "No dead letters").await;
        browser.until(NO_MARKUP).await;
        browser.click("Outbox").await;
        browser.click("Next").await;
        browser
            .until(&format!("document.querySelectorAll('tbody tr').length == 3 && {NO_MARKUP}"))
            .await;
        browser.click("Retry…").await;
        confirm(&browser, "Retry 1 outbox record").await;
        assert_eq!(outbox.counts().await.unwrap().waiting, 1);
        browser.click("Retry all…").await;
        confirm(&browser, "Retry 52 outbox records").await;
        browser.sees("main", "No stuck records").await;
        assert_eq!(outbox.counts().await.unwrap().waiting, 53);

        let status = async |id| saga.instances().find(id).await.unwrap().unwrap().status;
        browser.click("Sagas").await;
        browser.click(&format!("booking/{MARKUP}")).await;
        browser.sees("dd", &format!("refused {MARKUP}")).await;
        browser.until(NO_MARKUP).await;
        browser.fill("note", &format!("refunded {MARKUP}{ENTER}")).await;
        confirm(&browser, "Mark 1 step as resolved").await;
        browser.sees("dd", &format!("refunded {MARKUP}")).await;
        assert_eq!(status(MARKUP).await, SagaStatus::Compensated);

        // Someone else retries the compensation, and it fails again, between preview and confirmation.
        browser.click("Sagas").await;
        browser.click("booking/trip-2").await;
        browser.click("Retry compensation…").await;
        browser.sees("#confirm", "Retry 1 compensation").await;
        _ = saga.instances().retry_compensation("trip-2", "charge").await.unwrap();
        _ = saga.run("trip-2", &MARKUP.to_owned()).await.unwrap();
        browser.click("Retry 1 compensation").await;
        browser.sees("[role=alert]", "has changed since the preview").await;
        assert_eq!(status("trip-2").await, SagaStatus::Unresolved);
        browser.click("Back").await;
        browser.click("Retry compensation…").await;
        confirm(&browser, "Retry 1 compensation").await;
        assert_eq!(status("trip-2").await, SagaStatus::Compensating);
        browser.sees("main", "Undo its steps yourself").await;
        browser.fill("note", &format!("refunded{ENTER}")).await;
        confirm(&browser, "Abandon 1 instance").await;
        assert_eq!(status("trip-2").await, SagaStatus::Compensated);

        browser.click("Overview").await;
        for proxy in &mut proxies {
            proxy.cut().await;
        }
        browser.sees("#queues", "The broker is unavailable").await;
        browser.sees("#outbox", "The database is unavailable").await;
        for proxy in &mut proxies {
            proxy.restore().await;
        }
        browser.sees("#queues", &scene.queue).await;
        browser.sees("#outbox", "0 stuck").await;
        console.kill();
        browser.sees("#offline:not([hidden])", "does not respond").await;
        browser.close().await;
        scene.close().await;
    }
}
