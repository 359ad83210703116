//! The copies that `on_dead_letter` and `forward` leave in the broker, and the inbox rows of the
//! former. `scripts/check-rollback` also builds this file against the previous release, so it can use
//! only that API.

use std::{
    future::{pending, ready},
    time::Duration,
};

use acemq::{Client, Consumer, HandlerError, Json, Message, Queue, Topology, consume::Router};
use acemq_sql::{HandlerTransaction, SqlDatabase, SqlIdempotency};
use anyhow::{Context as _, Result, ensure};
use sqlx::Pool;
use testkit::eventually;
use tokio::{sync::mpsc, time::timeout};

use crate::{
    DEADLINE,
    service::{self, DECADES, Order, emit, until_ready},
};

const TYPE: &str = "OrderPlaced";
const REASON: &str = "no such customer";

/// Subscribes the queue `refunds` to a handler that always fails.
async fn subscribe<F>(
    mq: &Client,
    on_dead_letter: impl Fn(Message<Order>) -> F + Clone + Send + Sync + 'static,
) -> Result<Consumer>
where
    F: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let fail = async |_: Message<Order>| Err::<(), _>(HandlerError::from(acemq::fatal(REASON)));
    let subscribe = mq.subscribe("refunds", Router::new().on(TYPE, fail));
    Ok(subscribe.on_dead_letter(Router::new().on(TYPE, on_dead_letter)).await?)
}

/// Leaves two dead letters. The copy of one waits for its handler, and that of the other for a retry.
pub(crate) async fn leave_failures(url: &str) -> Result<()> {
    let mq = acemq::connect(url).drain_timeout(Duration::from_secs(1)).await?;
    let (sender, mut running) = mpsc::unbounded_channel();
    let _consumer = subscribe(&mq, move |copy| {
        let sender = sender.clone();
        async move {
            if copy.id() == "retried" {
                return Err(acemq::retry_after(Duration::from_secs(30), "the bank is busy").into());
            }
            sender.send(())?;
            pending().await
        }
    })
    .await?;
    let refunds = mq.publisher("", "refunds");
    emit!(refunds.send(), "retried");
    until_ready(&mq, "refunds.failures.retry.quorum.30s", 1).await;
    emit!(refunds.send(), "failed");
    timeout(DEADLINE, running.recv()).await?;
    until_ready(&mq, "refunds.dlq", 2).await;
    ensure!(mq.close().await.is_err(), "the handler has finished");
    Ok(())
}

pub(crate) async fn finish_failures(mq: &Client) -> Result<()> {
    let (sender, mut calls) = mpsc::unbounded_channel();
    let consumer =
        subscribe(mq, move |copy| ready(sender.send(copy).map_err(HandlerError::from))).await?;
    let mut expect_both = async |attempts: [u32; 2]| {
        let mut copies = Vec::new();
        for _ in attempts {
            copies.push(timeout(DEADLINE, calls.recv()).await?.context("the consumer ended")?);
        }
        copies.sort_by(|one, other| one.id().cmp(other.id()));
        service::assert_orders(&copies, &["failed", "retried"]);
        for (copy, attempt) in copies.iter().zip(attempts) {
            ensure!(copy.attempt() == attempt, "{} is at attempt {}", copy.id(), copy.attempt());
            ensure!(copy.envelope().error().is_some_and(|reason| reason.ends_with(REASON)));
        }
        anyhow::Ok(())
    };
    expect_both([1, 2]).await?;
    // The dead letters themselves fail again.
    ensure!(mq.replay("refunds").await?.moved == 2);
    expect_both([1, 1]).await?;
    until_ready(mq, "refunds.dlq", 2).await;
    consumer.close().await?;
    ensure!(calls.try_recv().is_err(), "a dead letter has caused two calls");
    mq.purge_queue("refunds.dlq").await?;
    Ok(())
}

/// Leaves two copies of a message in `review`: one sent by the queue's name, and one routed to it.
pub(crate) async fn leave_forwards(mq: &Client) -> Result<()> {
    let topology = Topology::from(Queue::new("triage"))
        .queue(Queue::new("review").dead_letters())
        .exchange(acemq::Exchange::direct("desk"))
        .bind("triage", "desk", "new")
        .bind("review", "desk", "doubtful");
    mq.declare(&topology).await?;
    let client = mq.clone();
    let triage = move |message: Message<serde_json::Value>| {
        let mq = client.clone();
        async move {
            mq.forward("", "review", &message).await?;
            mq.forward("desk", "doubtful", &message).id("renamed").await?;
            Ok::<_, HandlerError>(())
        }
    };
    let consumer = mq.consumer("triage").start(triage).await?;
    let new = mq.publisher("desk", "new");
    emit!(new.send(), "forwarded");
    eventually("it is forwarded", DEADLINE, async || consumer.counters().acknowledged == 1).await;
    Ok(consumer.close().await?)
}

pub(crate) async fn finish_forwards(mq: &Client) -> Result<()> {
    let (sender, mut received) = mpsc::unbounded_channel();
    let handler = move |copy: Message<Order>| ready(sender.send(copy).map_err(HandlerError::from));
    let consumer = mq.consumer::<Order>("review").codec(Json).start(handler).await?;
    let mut next = async || timeout(DEADLINE, received.recv()).await?.context("the consumer ended");
    let by_name = next().await?;
    ensure!((by_name.exchange(), by_name.routing_key()) == ("desk", "new"));
    service::assert_orders(&[by_name], &["forwarded"]);
    let routed = next().await?;
    ensure!(routed.id() == "renamed" && *routed.payload() == service::order("forwarded"));
    ensure!(routed.envelope().correlation_id() == "checkout");
    Ok(consumer.close().await?)
}

/// Sends a copy, and the copy of a replayed dead letter, to the failures queue of a subscription with
/// an inbox. Returns how many of them the inbox has let through.
pub(crate) async fn handle_copies<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<usize> {
    let inbox = SqlIdempotency::new(pool.clone()).table("failures_inbox")?.retention(DECADES);
    inbox.create_table_if_absent().await?;
    let mq = acemq::connect(format!("memory://{}", testkit::unique("refunds"))).await?;
    let (sender, mut calls) = mpsc::unbounded_channel();
    let handler = move |copy: Message<u8>, _: &mut HandlerTransaction<DB>| {
        ready(sender.send(copy.id().to_owned()).map_err(HandlerError::from))
    };
    let router = || Router::new().on(TYPE, handler.clone());
    let _consumer =
        mq.subscribe("refunds", router()).on_dead_letter(router()).in_transaction(inbox).await?;
    let copy = |id: &str| mq.send_to_queue("refunds.failures", &1).id(id).message_type(TYPE);
    copy("failed").await?;
    copy("failed")
        .header("acemq-replayed-from", "refunds.dlq")
        .header("acemq-replayed-at", "2027-01-05T10:00:00.123Z")
        .header("acemq-replay-count", 1)
        .await?;
    // The queue has one handler, so this call comes last.
    copy(&testkit::unique("last")).await?;
    let mut handled = 0;
    while timeout(DEADLINE, calls.recv()).await?.is_some_and(|id| id == "failed") {
        handled += 1;
    }
    mq.close().await?;
    Ok(handled)
}
