//! Messages that wait in delay queues. `scripts/check-rollback` also builds this file against the
//! previous release, so it can use only that API.

use std::{future::ready, time::Duration};

use acemq::{Client, Consumer, HandlerError, Message, consume::Router, replay::QueuedMessage};
use anyhow::{Context as _, Result, ensure};
use tokio::{sync::mpsc, time::timeout};

use crate::{
    DEADLINE,
    service::{self, DECADES, Order, emit, until_ready},
};

pub(crate) const QUEUE: &str = "payouts";
/// The delay queue in which all three messages wait first.
const DELAY_QUEUE: &str = "payouts.retry.quorum.30s";
/// No delay queue has this length, so a message stores the rest of its wait.
const REQUESTED: Duration = Duration::from_secs(40);
/// The longest delay queue, in which a message that is not due for decades waits.
pub(crate) const LONGEST: &str = "payouts.retry.quorum.24h";
/// The stored times are rounded to milliseconds.
const PRECISION: Duration = Duration::from_millis(10);
const REASON: &str = "the bank is busy";

async fn subscribe<F>(
    mq: &Client,
    handler: impl Fn(Message<Order>) -> F + Clone + Send + Sync + 'static,
) -> Result<Consumer>
where
    F: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let subscribe = mq.subscribe(QUEUE, Router::new().on("OrderPlaced", handler));
    Ok(subscribe.retry(service::retry()).await?)
}

/// Leaves a message that waits by the retry policy, one by `retry_after`, and one by `snooze`.
pub(crate) async fn leave(mq: &Client) -> Result<()> {
    let fail = |message: Message<Order>| {
        ready(Err(match message.id() {
            "postponed" => acemq::retry_after(REQUESTED, REASON).into(),
            "snoozed" => acemq::snooze(REQUESTED).into(),
            _ => HandlerError::from(REASON),
        }))
    };
    let consumer = subscribe(mq, fail).await?;
    let payouts = mq.publisher("", QUEUE);
    for id in ["postponed", "retried", "snoozed"] {
        emit!(payouts.send(), id);
    }
    until_ready(mq, DELAY_QUEUE, 3).await;
    Ok(consumer.close().await?)
}

/// Leaves a message that is not due for decades.
pub(crate) async fn leave_distant(mq: &Client) -> Result<()> {
    let consumer =
        subscribe(mq, |_| ready(Err(acemq::retry_after(DECADES, REASON).into()))).await?;
    let payouts = mq.publisher("", QUEUE);
    emit!(payouts.send(), "distant");
    until_ready(mq, LONGEST, 1).await;
    Ok(consumer.close().await?)
}

/// Checks that the distant message, which has returned to its queue early, waits again.
pub(crate) async fn finish_distant(mq: &Client) -> Result<()> {
    until_ready(mq, LONGEST, 1).await;
    let distant = &mq.peek(LONGEST).messages().await?[0];
    ensure!(wait_of(distant)?.abs_diff(DECADES) < PRECISION, "its due time has changed");
    ensure!(distant.envelope().attempt() == 2, "the return has used an attempt");
    mq.purge_queue(LONGEST).await?;
    Ok(())
}

fn wait_of(message: &QueuedMessage) -> Result<Duration> {
    let failed_at = message.failed_at().context("no time of failure")?;
    Ok(message.retry_at().context("no due time")?.duration_since(failed_at)?)
}

/// Checks that an operator sees why and until when they wait.
pub(crate) async fn list(mq: &Client) -> Result<()> {
    let waiting = mq.peek(DELAY_QUEUE).messages().await?;
    ensure!(waiting.len() == 3, "{} messages wait", waiting.len());
    for message in waiting {
        let (id, wait) = (message.id(), wait_of(&message)?);
        let expected = if id == "retried" { Duration::from_secs(30) } else { REQUESTED };
        ensure!(wait.abs_diff(expected) < PRECISION, "{id} waits for {wait:?}");
        let reason = message.reason().unwrap_or_default();
        ensure!(id == "snoozed" || reason.ends_with(REASON), "{id} has the reason {reason:?}");
    }
    Ok(())
}

/// Handles each message of [`leave`] once, at its attempt.
pub(crate) async fn finish(mq: &Client) -> Result<()> {
    let (sender, mut calls) = mpsc::unbounded_channel();
    let note = move |message| ready(sender.send(message).map_err(HandlerError::from));
    let consumer = subscribe(mq, note).await?;
    let mut handled = Vec::new();
    for _ in 0..3 {
        handled.push(timeout(DEADLINE, calls.recv()).await?.context("the consumer ended")?);
    }
    consumer.close().await?;
    ensure!(calls.try_recv().is_err(), "a message was handled twice");
    handled.sort_by(|one, other| one.id().cmp(other.id()));
    service::assert_orders(&handled, &["postponed", "retried", "snoozed"]);
    let attempts: Vec<_> = handled.iter().map(Message::attempt).collect();
    ensure!(attempts == [2, 2, 1], "the attempts are {attempts:?}");
    Ok(())
}
