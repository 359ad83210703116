//! The inbox row of a handler that has committed by itself and then failed. `scripts/check-rollback`
//! also builds this file against the previous release, so it can use only that API.

use acemq::{Client, Consumer, Message, consume::Router};
use acemq_sql::{HandlerTransaction, SqlDatabase, SqlIdempotency};
use anyhow::{Context as _, Result, ensure};
use sqlx::{Executor, Pool};
use testkit::eventually;

use crate::{
    DEADLINE,
    service::{DECADES, TYPES},
};

fn inbox<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<SqlIdempotency<DB>> {
    Ok(SqlIdempotency::new(pool.clone()).table("unfinished_inbox")?.retention(DECADES))
}

pub(crate) async fn leave<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let inbox = inbox(pool)?;
    inbox.create_table_if_absent().await?;
    let handler = async |_: Message<u8>, tx: &mut HandlerTransaction<DB>| -> Result<()> {
        (&mut **tx).execute("COMMIT").await?;
        Err(failure())
    };
    let mq = acemq::connect(format!("memory://{}", testkit::unique("own-commit"))).await?;
    let subscribe = mq.subscribe("payments", Router::new().on(TYPES[0], handler));
    fail_once(&mq, subscribe.in_transaction(inbox).await?, prefix).await
}

pub(crate) fn failure() -> anyhow::Error {
    anyhow::anyhow!("the handler fails after its commit")
}

/// Delivers the message that [`expect_parked`] repeats, and closes the client.
pub(crate) async fn fail_once(mq: &Client, consumer: Consumer, prefix: &str) -> Result<()> {
    let id = format!("{prefix}unfinished");
    mq.send_to_queue("payments", &1).id(id).message_type(TYPES[0]).await?;
    eventually("the handler has failed", DEADLINE, async || {
        let counters = consumer.counters();
        counters.retried + counters.dead_lettered + counters.parked > 0
    })
    .await;
    Ok(mq.close().await?)
}

pub(crate) async fn finish<DB: SqlDatabase>(
    pool: &Pool<DB>,
    mq: &Client,
    prefix: &str,
) -> Result<()> {
    let handler = async |_: Message<u8>, _: &mut HandlerTransaction<DB>| anyhow::Ok(());
    let subscribe = mq.subscribe("payments", Router::new().on(TYPES[0], handler));
    expect_parked(mq, subscribe.in_transaction(inbox(pool)?).await?, prefix).await
}

/// The message's retry is neither handled nor skipped.
pub(crate) async fn expect_parked(mq: &Client, consumer: Consumer, prefix: &str) -> Result<()> {
    let id = format!("{prefix}unfinished");
    mq.send_to_queue("payments", &1).id(&id).message_type(TYPES[0]).await?;
    eventually("it is parked", DEADLINE, async || consumer.counters().parked == 1).await;
    let parked = mq.peek("payments.parked").messages().await?;
    let parked = parked.iter().rfind(|message| message.envelope().id() == id);
    let reason = parked.and_then(|message| message.envelope().error()).context("no reason")?;
    ensure!(reason.contains("committed the transaction itself"), "{reason}");
    Ok(consumer.close().await?)
}
