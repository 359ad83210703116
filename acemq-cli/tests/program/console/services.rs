//! An operator in a browser, beside a service that keeps running.

use acemq::{
    Event, HandlerError, Message, OutboxRelay, consume::Router, outbox::OutboxStore as _,
    saga::SagaStatus,
};
use acemq_sql::{SqlDatabase, SqlOutbox};
use serde::{Deserialize, Serialize};
use sqlx::{MySqlPool, PgPool, Pool};
use testkit::{BrokerVersion, MySqlDatabase, PostgresDatabase, VirtualHost, eventually};
use tokio::{
    sync::mpsc::{self, UnboundedSender},
    time::timeout,
};

use super::{
    PATIENCE,
    browser::{confirm, sign_in},
    running::{Console, command},
    scene::Scene,
    webdriver::{Browser, ENTER},
};
use crate::checkout::Checkout;

/// Resumes one instance that a worker has halted, and rules out the pivot of another.
async fn settle_halts(browser: &Browser, pool: Pool<impl SqlDatabase>) {
    let checkout = Checkout::new(pool).await;
    let worker = checkout.saga.worker().start();
    for id in ["refused", "lost"] {
        _ = checkout.saga.start(id, &700).await.expect("a start");
    }
    browser.click("Sagas").await;
    browser.sees(".tabs", "halted 2").await;
    checkout.fix();
    browser.click("checkout/refused").await;
    browser.sees(".notice", "Halted at points: the <account> is locked").await;
    browser.click("Resume…").await;
    confirm(browser, "Resume 1 instance").await;
    browser.sees("#status", "completed").await;

    browser.click("Sagas").await;
    browser.click("checkout/lost").await;
    browser.fill("evidence", &format!("the courier has no parcel{ENTER}")).await;
    confirm(browser, "Rule out the pivot of 1 instance").await;
    browser.sees("#status", "compensated").await;
    assert_eq!(checkout.find("refused").await.status, SagaStatus::Completed);
    assert_eq!(checkout.find("lost").await.status, SagaStatus::Compensated);
    worker.close().await.expect("a close");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL and Chromium"]
async fn halted_sagas_of_a_running_worker_are_settled() {
    let (scene, database) = (Scene::new("worker").await, PostgresDatabase::create().await);
    let console =
        Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", database.url())).await;
    let browser = Browser::start().await;
    sign_in(&browser, &console).await;
    settle_halts(&browser, PgPool::connect(database.url()).await.unwrap()).await;
    browser.close().await;
    scene.close().await;
}

#[derive(Debug, Deserialize, Serialize)]
struct Placed {
    currency: String,
}

impl Event for Placed {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";
}

async fn bill(billed: UnboundedSender<String>, order: Message<Placed>) -> Result<(), HandlerError> {
    match &*order.payload().currency {
        "EUR" => billed
            .send(order.envelope().id().to_owned())
            .map_err(|_| HandlerError::from(acemq::fatal("ended"))),
        other => Err(HandlerError::from(acemq::fatal(format!("unknown currency {other}")))),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and Chromium"]
async fn dead_letter_of_a_running_consumer_is_edited_and_handled() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mq = acemq::connect(host.url()).await.unwrap();
    let (billed, mut bills) = mpsc::unbounded_channel();
    let _billing =
        mq.subscribe("billing", Router::with_state(billed).on_event(bill)).await.unwrap();
    mq.send(&Placed { currency: "EURO".into() }).id("o-1").await.unwrap();
    let mut command = command(&[]);
    let console = Console::start(command.arg("billing").env("ACEMQ_URL", host.url())).await;
    let browser = Browser::start().await;

    sign_in(&browser, &console).await;
    browser.click("Read quorum queues").await;
    browser.sees("#dead-letters", "unknown currency").await;
    browser.click("billing.dlq").await;
    browser.click("o-1").await;
    browser.sees("#route", "order.placed").await;
    browser.click("Edit and replay…").await;
    browser.fill("body", r#"{"currency": "EUR"}"#).await;
    browser.click("Preview replay").await;
    confirm(&browser, "Replay 1 edited message").await;
    assert_eq!(timeout(PATIENCE, bills.recv()).await.unwrap().unwrap(), "o-1");
    browser.sees("main", "No dead letters").await;
    browser.close().await;
}

mod mysql {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs RabbitMQ, MySQL and Chromium"]
    async fn stuck_record_and_halted_sagas_are_settled() {
        let (scene, database) = (Scene::new("mysql").await, MySqlDatabase::create().await);
        let pool = MySqlPool::connect(database.url()).await.unwrap();
        let outbox = SqlOutbox::new(pool.clone());
        outbox.create_table_if_absent().await.unwrap();
        let publisher = scene.mq.publisher::<String>("", &*scene.queue);
        let city = "東京".to_owned();
        let record = publisher.record(&city).id("r-1").await.unwrap();
        let mut transaction = pool.begin().await.unwrap();
        outbox.add(&mut transaction, &record).await.unwrap();
        transaction.commit().await.unwrap();
        sqlx::raw_sql("UPDATE acemq_outbox SET attempts = 10").execute(&pool).await.unwrap();
        let relay = OutboxRelay::builder(&scene.mq, outbox.clone()).start();
        let mut command = scene.command(&[]);
        let console = Console::start(command.env("ACEMQ_DATABASE_URL", database.url())).await;
        let browser = Browser::start().await;

        sign_in(&browser, &console).await;
        browser.fill("search", &format!("東京{ENTER}")).await;
        browser.sees("#answer", "is stuck").await;
        browser.click("r-1").await;
        browser.click("Retry…").await;
        confirm(&browser, "Retry 1 outbox record").await;
        eventually("the relay has published it", PATIENCE, async || {
            outbox.counts().await.unwrap().pending() == 0
        })
        .await;
        assert_eq!(scene.ids(&scene.queue).await, ["r-1"]);
        settle_halts(&browser, pool).await;
        relay.close().await.unwrap();
        browser.close().await;
        scene.close().await;
    }
}
