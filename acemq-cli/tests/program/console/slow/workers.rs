//! The console beside a service's own consumer and saga worker.

use std::time::Duration;

use acemq::{HandlerError, Message, RetryPolicy, consume::Router, saga::SagaStatus};
use sqlx::PgPool;
use testkit::{BrokerVersion, VirtualHost, eventually};

use super::{console_on, instance, visit};
use crate::{
    checkout::{Checkout, is_halted, is_waiting},
    console::{
        PATIENCE,
        browser::confirm,
        running::{Console, command},
        scene::Scene,
        webdriver::{Browser, ENTER},
    },
    database::Database,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn search_finds_the_retry_that_a_consumer_has_scheduled() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mq = acemq::connect(&*host.url()).await.unwrap();
    let fail = async |_: Message<String>| Err::<(), _>(HandlerError::from("the bank is down"));
    let payments = mq.subscribe("payments", Router::new().on("payment.requested", fail));
    let _consumer = payments.retry(RetryPolicy::fixed(3, Duration::from_hours(1))).await.unwrap();
    for (id, order) in [("p-1", "order-4711"), ("p-2", "order-4712")] {
        mq.send_to_queue("payments", order).message_type("payment.requested").id(id).await.unwrap();
    }
    let both_wait = async || {
        mq.inspect_queue("payments.retry.quorum.1h")
            .await
            .unwrap()
            .is_some_and(|it| it.messages == 2)
    };
    eventually("both wait", PATIENCE, &both_wait).await;
    let mut command = command(&["--management", &host.management_url()]);
    let console = Console::start(command.env("ACEMQ_URL", host.url())).await;
    console.until("/", "payments.retry.quorum.1h").await;

    let browser = Browser::start().await;
    visit(&browser, &console, "/search").await;
    browser.fill("search", &format!("order-4711{ENTER}")).await;
    browser.sees("#answer:not(.ok)", "payment.requested is retrying in queue payments").await;
    browser.sees("#answer", "the bank is down").await;
    browser.sees(".timeline", "attempt 2 waits in payments.retry.quorum.1h until").await;
    browser.sees("#fixes", "acemq retries now payments --id p-1").await;
    assert_eq!(browser.evaluate("document.body.innerText.includes('p-2')").await, false);
    eventually("both still wait", PATIENCE, &both_wait).await;
    browser.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn running_worker_on_postgres_follows_a_resume_and_a_cancel() {
    let (scene, database) = (Scene::new("worker").await, Database::postgres().await);
    let checkout = Checkout::new(PgPool::connect(&database.url).await.unwrap()).await;
    checkout.start("refused", is_halted).await;
    checkout.start("waits", is_waiting).await;
    let worker = checkout.saga.worker().start();
    let (console, browser) = (console_on(&scene, &database).await, Browser::start().await);

    visit(&browser, &console, &instance("waits")).await;
    browser.fill("reason", &format!("fraud{ENTER}")).await;
    confirm(&browser, "Cancel 1 instance").await;
    browser.sees("#status", "compensated").await;
    let cancelled = checkout.find("waits").await;
    assert_eq!(cancelled.status, SagaStatus::Compensated);
    assert_eq!(cancelled.step("charge").unwrap().compensation.begun, 1);
    assert_eq!(cancelled.step("ship").unwrap().attempts.begun, 0);
    assert_eq!(cancelled.on_failure.unwrap().compensation.begun, 1);

    checkout.fix();
    browser.open(&console.url(&instance("refused"))).await;
    browser.click("Resume…").await;
    confirm(&browser, "Resume 1 instance").await;
    browser.sees("#status", "completed").await;
    let resumed = checkout.find("refused").await;
    let runs = Vec::from_iter(resumed.steps.iter().map(|step| step.attempts.begun));
    assert_eq!((resumed.status, &runs[..]), (SagaStatus::Completed, &[1, 1, 1, 2][..]));
    worker.close().await.unwrap();
    browser.close().await;
    scene.close().await;
}
