//! Runs the responder that keeps its results.

use std::time::Duration;

use acemq::{ErrorKind, Queue, idempotency::MemoryIdempotencyStore, testing::MemoryBroker};
use anyhow::ensure;
use testkit::eventually;

use super::{Service, with_service};
use crate::DEADLINE;

manual::recipe!("repeated_request");

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn repeated_request_gets_kept_result_and_works_once() -> anyhow::Result<()> {
    with_service(async |Service { mq, pool, .. }| {
        let replies = include_str!(concat!(env!("OUT_DIR"), "/how_to_request_reply-1.sql"));
        sqlx::query(replies).execute(pool).await?;
        sqlx::query("CREATE TABLE tickets (id SERIAL, concert TEXT)").execute(pool).await?;
        mq.declare_queue(&Queue::new("sales").dead_letters()).await?;
        let requester = mq.requester().timeout(DEADLINE).await?;
        let (sales, concert) = (requester.to::<String, i32>("", "sales"), "jazz".to_owned());

        // These queue up, so the responder gets them all at once.
        for _ in 0..4 {
            let early = sales.request(&concert).id("r-1").timeout(Duration::from_millis(100)).await;
            ensure!(early.is_err_and(|error| error.kind() == ErrorKind::Timeout));
        }
        let (pool_of_responder, builder) = (pool.clone(), mq.consumer("sales").concurrency(4));
        let responder = builder.respond(move |it| sell(pool_of_responder.clone(), it)).await?;
        let is_done = async || responder.counters().answered == 4;
        eventually("the abandoned requests are answered", DEADLINE, is_done).await;

        let first = sales.request(&concert).id("r-1").await?;
        let other = sales.request(&concert).id("r-2").await?;
        let sold = sqlx::query_scalar::<_, i32>("SELECT id FROM tickets ORDER BY id");
        ensure!(sold.fetch_all(pool).await? == [first, other]);
        Ok(())
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn repeated_request_to_idempotent_responder_times_out() -> anyhow::Result<()> {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    mq.declare_queue(&Queue::new("sales").dead_letters()).await?;
    let responder = mq.consumer("sales").idempotent(MemoryIdempotencyStore::new());
    let _responder = responder.respond(async |_: Message<()>| Ok(1)).await?;
    let requester = mq.requester().await?;
    let sales = requester.to::<(), i32>("", "sales");

    ensure!(sales.request(&()).id("r-1").await? == 1);
    let repeated = sales.request(&()).id("r-1").await;
    ensure!(repeated.is_err_and(|error| error.kind() == ErrorKind::Timeout));
    Ok(mq.close().await?)
}
