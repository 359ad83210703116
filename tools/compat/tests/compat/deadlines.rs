//! Copies of expiring messages, with each form of a deadline that 0.3.0 writes. A payload names its case.

use std::{
    future::ready,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use acemq::{Client, HandlerError, Message, Queue, pipeline::Pipeline};
use anyhow::{Context as _, Result, bail, ensure};
use lapin::types::AMQPValue;
use testkit::OwnBroker;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::{
    DEADLINE,
    service::{self, until_ready},
    snapshot::{Snapshot, Tap},
};

const EXPIRES_AT: &str = "x-acemq-expires-at";
/// The expiration of the cases that begin with `live`.
const LONG: Duration = Duration::from_hours(1);
/// The expiration of the others.
const SHORT: Duration = Duration::from_secs(2);

async fn send(mq: &Client, case: &str) -> Result<()> {
    mq.send_to_queue("codes", &case).expiration(expiration(case)).await?;
    Ok(())
}

fn expiration(case: &str) -> Duration {
    if case.starts_with("live") { LONG } else { SHORT }
}

async fn pass_on(mq: Client, code: Message<String>) -> Result<()> {
    let queue = match code.payload().as_str() {
        "live retry" | "late retry" => bail!("the mail server is busy"),
        "live snooze" | "late snooze" => bail!(acemq::snooze(Duration::from_secs(30))),
        "dead forward" => "unread",
        "audited forward" => "unwatched",
        "returned forward" => "later",
        "late forward" => {
            sleep(SHORT).await;
            "review"
        }
        _ => "review",
    };
    mq.forward("", queue, &code).await?;
    Ok(())
}

async fn render(code: Message<String>) -> Result<bool> {
    if code.payload() == "late output" {
        sleep(SHORT).await;
    }
    Ok(true)
}

/// Returns the broker's state, with every copy in the queue of its next reader. It needs 0.3.0, the last
/// release whose copies the broker expires.
pub(crate) async fn leave(broker: &OwnBroker) -> Result<Snapshot> {
    let mq = acemq::connect(broker.url()).client_name("shop").await?;
    for queue in ["codes", "review", "unread", "audit"] {
        mq.declare_queue(&Queue::new(queue).dead_letters()).await?;
    }
    for (queue, next) in [("unwatched", "audit"), ("later", "codes")] {
        let queue = Queue::new(queue).dead_letter_exchange("").dead_letter_routing_key(next);
        mq.declare_queue(&queue).await?;
    }
    let mail = async |_: Message<String>| anyhow::Ok(());
    let steps = Pipeline::builder(&mq, "login").filter("render", render).last("mail", mail);
    let login = steps.start().await?;
    login.step("mail")?.consumers().pause().await?;
    // A late copy expires after a millisecond, so only a waiting reader gets it as it was written.
    let mut taps = [Tap::open(broker, "review").await?, Tap::open(broker, "login.mail").await?];

    let codes = mq.consumer("codes").retry(service::retry()).with_state(mq.clone());
    let codes = codes.start(pass_on).await?;
    for case in ["live retry", "late retry", "live snooze", "late snooze"] {
        send(&mq, case).await?;
    }
    for case in ["dead forward", "audited forward", "live forward", "late forward"] {
        send(&mq, case).await?;
    }
    let runs = mq.publisher("login", "render");
    for case in ["live output", "late output"] {
        runs.send(&case).expiration(expiration(case)).await?;
    }
    for tap in &mut taps {
        tap.receive(2).await?;
    }
    send(&mq, "returned forward").await?;
    until_ready(&mq, "later", 1).await;
    codes.close().await?;
    for (queue, messages) in [("codes", 5), ("unread.dlq", 1), ("audit", 1)] {
        until_ready(&mq, queue, messages).await;
    }
    mq.close().await?;
    let mut snapshot = Snapshot::capture(broker).await?;
    for tap in &mut taps {
        snapshot.add(tap)?;
    }
    Ok(snapshot)
}

/// Moves the deadlines of the live copies, as if the release had just written them.
pub(crate) fn renew(snapshot: &mut Snapshot) -> Result<()> {
    let deadline = (SystemTime::now() + LONG).duration_since(UNIX_EPOCH)?.as_millis();
    snapshot.replace_header(b"\"live", EXPIRES_AT, &AMQPValue::LongLongInt(deadline.try_into()?))
}

/// Starts the readers, and then publishes the messages of the snapshot, whose queues must exist.
pub(crate) async fn finish(mq: &Client, snapshot: &Snapshot, url: &str) -> Result<()> {
    let (sender, mut calls) = mpsc::unbounded_channel();
    let note = move |code: Message<String>| {
        ready(sender.send(code.into_payload()).map_err(HandlerError::from))
    };
    let mut consumers = Vec::new();
    for queue in ["codes", "review", "unread", "audit"] {
        consumers.push(mq.consumer(queue).retry(service::retry()).start(note.clone()).await?);
    }
    let steps = Pipeline::builder(mq, "login").filter("render", render).last("mail", note);
    let login = steps.start().await?;
    snapshot.publish(url).await?;

    let mut expect = async |expected: &[&str]| {
        let mut cases = Vec::new();
        for _ in expected {
            cases.push(timeout(DEADLINE, calls.recv()).await?.context("the consumers ended")?);
        }
        cases.sort();
        ensure!(cases == expected, "{cases:?} were handled");
        Ok(())
    };
    // The broker has dead-lettered the first into `audit`, whose reader wants to see just that.
    expect(&["audited forward", "live forward", "live output", "live retry", "live snooze"])
        .await?;
    // A replay removes the deadline.
    for (queue, cases) in [
        ("codes", &["late retry", "late snooze", "returned forward"][..]),
        ("review", &["late forward"]),
        ("login.mail", &["late output"]),
        ("unread", &["dead forward"]),
    ] {
        until_ready(mq, &format!("{queue}.dlq"), cases.len().try_into()?).await;
        ensure!(mq.replay(queue).await?.moved == u64::try_from(cases.len())?);
        expect(cases).await?;
    }
    for consumer in consumers {
        consumer.close().await?;
    }
    login.close().await?;
    ensure!(calls.try_recv().is_err(), "a copy was handled twice");
    Ok(())
}
