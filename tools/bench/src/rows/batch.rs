//! Exactly-once consumers that commit a batch of messages at a time.

use std::sync::Arc;

use acemq::{Client, OutboxRelay};
use anyhow::{Context as _, Result, ensure};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use lapin::{
    Channel,
    message::Delivery,
    options::{BasicAckOptions, BasicCancelOptions, BasicConsumeOptions, BasicQosOptions},
    types::FieldTable,
};
use sqlx::{Executor as _, SqlStr};

use super::consume::consumer;
use crate::{
    bench::{Bench, QueueKind::Classic, declare, wait_for_depth},
    finding::Measure,
    orders::{BATCH, Orders, shared},
    outbox::in_postgres,
    pairs::{Pair, Reading, Side, alternate_sides, timed},
    row::Row,
};

const OVER_SINGLE: &str = "2 handlers that insert batches of 100 orders, a transaction for each \
    batch, against acemq's 8 handlers with a transaction for each message; PostgreSQL, a classic \
    queue, prefetch 300";
const BASELINE: &str = "the batches of `exactly-once/batch`, against the same statements on lapin \
    and sqlx: begin, the sorted keys with a bounded wait for their locks, the orders, a savepoint \
    that shows the transaction to be alive, commit, then an ack for each message";
const END_TO_END: &str = "from a backlog in the outbox, through a relay with batches of 500, to \
    committed and acknowledged orders: both consumers of `exactly-once/batch`";

const BATCH_HANDLERS: usize = 2;
const SINGLE_HANDLERS: usize = 8;
/// The default of such a batch consumer.
const PREFETCH: u16 = 300;
const RELAY_BATCH: usize = 500;

/// The batch consumer's reference.
#[derive(Clone, Copy)]
enum Reference {
    Single,
    Baseline,
}

pub(super) fn rows() -> Vec<Row> {
    let at_least = Measure::throughput_at_least;
    let row = |name, about, limit, reference| {
        Row::compare(name, about, limit, async move |bench| run(bench, reference).await)
    };
    vec![
        row("exactly-once/batch", OVER_SINGLE, at_least(5.0), Reference::Single).messages(3_000),
        row("exactly-once/batch/by-hand", BASELINE, Measure::FOR_INFORMATION, Reference::Baseline)
            .rounds(9)
            .messages(6_000),
        Row::compare("exactly-once/end-to-end", END_TO_END, at_least(3.0), end_to_end)
            .messages(3_000),
    ]
}

async fn run(bench: &Bench, reference: Reference) -> Result<Vec<Pair>> {
    let (orders, messages) = (Arc::new(Orders::create(bench).await?), bench.messages);
    let reading = async |side| {
        let work = |queue: String| {
            let (orders, mq, raw) = (Arc::clone(&orders), bench.mq.clone(), bench.raw.clone());
            async move {
                match (side, reference) {
                    (Side::Reference, Reference::Baseline) => {
                        baseline(&orders, raw.consuming().await?, &queue, messages).await
                    }
                    _ => with_acemq(&orders, &mq, &queue, side, messages).await,
                }
            }
        };
        let took = bench.time_consuming(&bench.mq, Classic, work).await?;
        orders.check_and_clear(messages).await?;
        Ok(took)
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    orders.remove().await?;
    pairs
}

async fn end_to_end(bench: &Bench) -> Result<Vec<Pair>> {
    let orders = Arc::new(Orders::create(bench).await?);
    let pairs =
        alternate_sides(bench.rounds, async |side| from_outbox(bench, &orders, side).await).await;
    orders.remove().await?;
    pairs
}

async fn from_outbox(bench: &Bench, orders: &Arc<Orders>, side: Side) -> Result<Reading> {
    let (queue, messages) = (declare(&bench.mq, Classic).await?, bench.messages);
    let took = in_postgres(bench, async |outbox| {
        outbox.fill(&bench.mq, &queue, messages).await?;
        let (orders, mq, queue) = (Arc::clone(orders), bench.mq.clone(), queue.clone());
        let store = outbox.store.clone();
        timed(async move {
            let relay = OutboxRelay::builder(&mq, store).batch(RELAY_BATCH).start();
            with_acemq(&orders, &mq, &queue, side, messages).await?;
            Ok(relay.close().await?)
        })
        .await
    })
    .await?;
    wait_for_depth(&bench.mq, &queue, 0).await?;
    bench.mq.delete_queue(&queue).await?;
    orders.check_and_clear(messages).await?;
    Ok(took)
}

async fn with_acemq(
    orders: &Orders,
    mq: &Client,
    queue: &str,
    side: Side,
    messages: usize,
) -> Result<()> {
    let builder = |handlers| consumer(mq, queue, handlers).prefetch(PREFETCH);
    match side {
        Side::Acemq => orders.in_batches(builder(BATCH_HANDLERS), messages).await,
        Side::Reference => orders.one_by_one(builder(SINGLE_HANDLERS), messages).await,
    }
}

async fn baseline(orders: &Orders, channel: Channel, queue: &str, messages: usize) -> Result<()> {
    channel.basic_qos(PREFETCH, BasicQosOptions::default()).await?;
    let options = BasicConsumeOptions::default();
    let consumer =
        channel.basic_consume(queue.into(), "".into(), options, FieldTable::default()).await?;
    let (tag, statements) = (consumer.tag(), [claim(orders), orders.insert_many()]);
    let batches = consumer.take(messages).try_chunks(BATCH.into()).map_err(|error| error.1.into());
    let commit = |batch| commit(orders, &statements, &channel, queue, batch);
    batches.try_for_each_concurrent(BATCH_HANDLERS, commit).await?;
    channel.basic_cancel(tag, BasicCancelOptions::default()).await?;
    // The reply proves that the broker has every ack.
    channel.basic_qos(PREFETCH, BasicQosOptions::default()).await?;
    Ok(channel.close(200, "OK".into()).await?)
}

async fn commit(
    orders: &Orders,
    [claim, insert]: &[SqlStr; 2],
    channel: &Channel,
    queue: &str,
    batch: Vec<Delivery>,
) -> Result<()> {
    let (mut ids, mut keys) = (Vec::new(), Vec::new());
    for delivery in &batch {
        let id = delivery.properties.message_id().as_ref().context("no id")?.as_str();
        keys.push(format!("{queue}/{id}"));
        ids.push(id);
    }
    keys.sort_unstable();
    let mut transaction = orders.pool.begin().await?;
    let claimed = sqlx::query(claim.clone()).bind(keys).fetch_all(&mut *transaction).await?;
    ensure!(claimed.len() == batch.len(), "a message was delivered twice");
    sqlx::query(insert.clone()).bind(ids).execute(&mut *transaction).await?;
    transaction.execute("SAVEPOINT alive; RELEASE SAVEPOINT alive").await?;
    transaction.commit().await?;
    for delivery in &batch {
        // The first poll queues the frame.
        let ack = channel.basic_ack(delivery.delivery_tag, BasicAckOptions::default());
        ack.now_or_never().transpose()?;
    }
    Ok(())
}

fn claim(orders: &Orders) -> SqlStr {
    shared(format!(
        "WITH previous AS MATERIALIZED (SELECT current_setting('lock_timeout') AS setting), \
         bounded AS MATERIALIZED (SELECT set_config('lock_timeout', '1000', true) FROM previous), \
         done AS (INSERT INTO {} (message_id, state, claimed_by, recorded_at, expires_at) \
         SELECT key, 'CONFIRMED', NULL, clock_timestamp(), \
         clock_timestamp() + INTERVAL '24 hours' FROM bounded, unnest($1) AS key \
         ON CONFLICT (message_id) DO NOTHING RETURNING message_id) \
         SELECT unnest(array_agg(message_id)), \
         set_config('lock_timeout', (SELECT setting FROM previous), true) FROM done",
        orders.keys
    ))
}
