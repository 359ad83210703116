//! The ways out that refusals and upgrade steps advise, written as a user would. Those that need a
//! database are in the tests of `acemq-sql`.

use std::{io, path::PathBuf, time::Duration};

use acemq::{
    Client, ConsumerBuilder, HandlerError, Message, Queue, Saga,
    claim_check::{ClaimCheckStore as _, FileClaimCheckStore},
    consume::OnFailure,
    idempotency::MemoryIdempotencyStore,
    pipeline::Pipeline,
};
use anyhow::{Result, ensure};
use lapin::BasicProperties;
use testkit::eventually;
use tokio::{sync::mpsc::unbounded_channel, time::sleep};

use crate::{
    consumer::fixture::{Fixture, SOON, next, recorder},
    on_every_rabbitmq,
    pipeline::fixture::{self as steps, Seen},
    support::{Broker, wire},
};

const DAY: Duration = Duration::from_hours(24);

/// Runs `work` in a handler, whose future must be `Send`, and returns its result.
async fn in_handler<S, F>(mq: &Client, state: S, work: fn(Client, S) -> F) -> Result<()>
where
    S: Clone + Send + Sync + 'static,
    F: Future<Output = Result<()>> + Send + 'static,
{
    mq.declare_queue(&Queue::new("work").dead_letters()).await?;
    let ((results, mut result), client) = (unbounded_channel(), mq.clone());
    let handler = move |_: Message<u32>| {
        let (done, results) = (work(client.clone(), state.clone()), results.clone());
        async move { results.send(done.await).map_err(|_| HandlerError::from("the test has ended")) }
    };
    let _consumer = mq.consumer("work").start(handler).await?;
    mq.send_to_queue("work", &1).await?;
    next(&mut result).await
}

#[tokio::test]
async fn allowed_reads_and_replays_run_in_handler() -> Result<()> {
    async fn operate(mq: Client, (): ()) -> Result<()> {
        ensure!(mq.peek("orders").messages().await.is_err());
        ensure!(mq.peek("orders").allow_requeue().messages().await?.len() == 1);
        ensure!(mq.replay("ledger").await?.into_result().is_err());
        ensure!(mq.replay("ledger").allow_reorder().await?.into_result()?.moved == 1);
        ensure!(mq.peek("ledger").allow_requeue().allow_reorder().messages().await?.len() == 1);
        let filtered = mq.replay("ledger").out_of("orders").filter(|_| true).allow_requeue();
        ensure!(filtered.into_queue("review").await?.into_result()?.moved == 1);
        Ok(())
    }

    let mq = Broker::memory().client().await;
    for queue in [Queue::new("orders"), Queue::new("review"), Queue::new("ledger").ordered()] {
        mq.declare_queue(&queue.dead_letters()).await?;
    }
    for queue in ["orders", "ledger.dlq"] {
        mq.send_to_queue(queue, &1).await?;
    }
    in_handler(&mq, (), operate).await
}

#[tokio::test]
async fn created_claim_check_store_works_in_handler() -> Result<()> {
    async fn store(_: Client, directory: PathBuf) -> Result<()> {
        let store = FileClaimCheckStore::new(directory);
        ensure!(store.put("scan".into()).await.is_err());
        store.create_if_absent().await?;
        store.put("scan".into()).await?;
        Ok(())
    }

    let directory = tempfile::tempdir()?;
    in_handler(&Broker::memory().client().await, directory.path().join("claims"), store).await
}

#[tokio::test]
async fn saga_step_with_empty_undo_needs_no_attention_in_handler() -> Result<()> {
    async fn order(_: Client, (): ()) -> Result<()> {
        let quote = async |(): ()| -> Result<(), HandlerError> {
            Err(io::Error::from(io::ErrorKind::ConnectionReset).into())
        };
        let saga = Saga::named("order").step("quote", quote).when_in_doubt(async |()| Ok(()));
        let outcome = saga.build()?.run(()).await;
        ensure!(outcome.compensated() == ["quote"] && !outcome.needs_attention());
        Ok(())
    }

    in_handler(&Broker::memory().client().await, (), order).await
}

#[tokio::test(start_paused = true)]
async fn wait_within_raised_retention_is_handled() -> Result<()> {
    let Fixture { mq, queue } = Fixture::new(&Broker::memory()).await;
    let charge = async |order: Message<u32>| match order.attempt() {
        1 => Err(acemq::retry_after(10 * DAY, "the bank is closed").into()),
        _ => Ok(()),
    };
    let inbox = MemoryIdempotencyStore::new().retention(30 * DAY);
    let consumer = mq.consumer(&queue).retry(acemq::RetryPolicy::fixed(2, SOON)).idempotent(inbox);
    let consumer = consumer.start(charge).await?;
    mq.send_to_queue(&queue, &1).await?;
    sleep(11 * DAY).await;
    ensure!(consumer.counters().acknowledged == 1, "{:?}", consumer.counters());
    Ok(())
}

#[tokio::test]
async fn consumer_that_assumes_dead_letter_policy_handles_messages() -> Result<()> {
    let mq = Broker::memory().client().await;
    mq.declare_queue(&Queue::new("jobs")).await?;
    let (run, mut seen) = recorder::<u32>();
    let jobs = mq.consumer("jobs").reject_failures(OnFailure::retry_forever(SOON));
    let _jobs = jobs.assume_dead_letter_policy().start(run).await?;
    mq.send_to_queue("jobs", &1).await?;
    ensure!(*next(&mut seen).await.payload() == 1);
    Ok(())
}

#[tokio::test]
async fn joined_step_with_bare_key_and_own_table_runs() -> Result<()> {
    let (fixture, seen) =
        (steps::Fixture::new(&Broker::memory(), &["a", "b"]).await, Seen::default());
    let bare = |consumer: ConsumerBuilder<()>| {
        let consumer = consumer.idempotent(MemoryIdempotencyStore::new());
        consumer.idempotency_key(|_| "order-1").key_shared_with_family()
    };
    let builder = || Pipeline::builder(&fixture.mq, &*fixture.name);
    let line = builder().step("a", seen.step("a")).consumer(bare).last("b", seen.last());
    let line = line.start().await?;
    line.step("b").unwrap().close().await?;
    let _joined = builder().last("b", seen.last()).consumer(bare).join().await?;
    line.send(&"1".to_owned()).await?;
    seen.eventually(&["1a", "1a."]).await;
    Ok(())
}

on_every_rabbitmq! {
    async fn later_step_with_key_or_allowance_handles_run_without_id(broker: Broker) {
        fn key(message: &Message<()>) -> String {
            String::from_utf8_lossy(message.body()).into_owned()
        }

        let ways: [(fn(ConsumerBuilder<()>) -> ConsumerBuilder<()>, usize); 2] =
            [(|it| it.idempotency_key(key), 1), (|it| it.allow_missing_ids(), 2)];
        for (way_out, effects) in ways {
            let (fixture, seen) = (steps::Fixture::new(&broker, &["a", "b"]).await, Seen::default());
            let line = Pipeline::builder(&fixture.mq, &*fixture.name)
                .step("a", Seen::default().step("a"))
                .last("b", seen.last())
                .consumer(move |consumer| way_out(consumer.idempotent(MemoryIdempotencyStore::new())));
            let line = line.start().await.unwrap();
            for _ in 0..2 {
                wire::put(&broker, &fixture.queue("a"), BasicProperties::default(), b"\"o-1\"").await;
            }
            let acknowledged = || line.step("b").unwrap().consumers().counters().acknowledged;
            eventually("both have ended", SOON, async || acknowledged() == 2).await;
            assert_eq!(seen.all().len(), effects);
        }
    }
}
