//! The cost of order per entity, from the outbox to the broker and to the effect.

use std::sync::Arc;

use acemq::{
    ConsumerBuilder, HandlerError, Message, OutboxRelay, Queue,
    codec::RawBytes,
    outbox::{OutboxRelayBuilder, RelayOrder},
};
use acemq_sql::HandlerTransaction;
use anyhow::Result;
use bytes::Bytes;
use sqlx::{AssertSqlSafe, Executor as _, Postgres, SqlStr};

use super::consume::{close, default_consumer};
use crate::{
    bench::{Bench, queue_name, table_name, wait_for_depth},
    countdown::Countdown,
    events::{self, Keys},
    finding::Measure,
    orders::{BATCH, BATCH_WAIT, Orders, shared},
    outbox::{self, Outbox, drain},
    pairs::{Pair, Reading, Side, alternate_sides, timed},
    row::Row,
};

const RELAY: &str = "a relay with `RelayOrder::PerOrderingKey`, against a relaxed one, both \
    otherwise with default settings; a backlog of events of 1,000 randomly chosen entities under one \
    routing key; PostgreSQL, a quorum queue";
const HOT_KEY: &str = "as `relay/ordered`, with a fifth of the records under one key";
const END_TO_END: &str = "from the backlog of `relay/ordered` to committed and acknowledged effects: \
    its ordered relay and a consumer with `ordered_by_key`, against both unordered; 2 exactly-once \
    handlers with batches of 100";

const HANDLERS: usize = 2;

type Transaction = HandlerTransaction<Postgres>;

pub(super) fn rows() -> Vec<Row> {
    let at_least = Measure::throughput_at_least;
    let relay = |name, about, measure, keys| {
        Row::compare(name, about, measure, async move |bench| to_broker(bench, keys).await)
    };
    vec![
        relay("relay/ordered", RELAY, at_least(0.75), Keys::Even).rounds(9).messages(10_000),
        relay("relay/hot-key", HOT_KEY, at_least(0.30), Keys::OneHot).messages(4_000),
        Row::compare("exactly-once/ordered", END_TO_END, at_least(0.70), to_effect)
            .rounds(17)
            .messages(8_000),
    ]
}

fn order_of(side: Side) -> RelayOrder {
    match side {
        Side::Acemq => RelayOrder::PerOrderingKey,
        Side::Reference => RelayOrder::Relaxed,
    }
}

async fn to_broker(bench: &Bench, keys: Keys) -> Result<Vec<Pair>> {
    alternate_sides(bench.rounds, async |side| {
        with_backlog(bench, side, keys, async |relay, queue| {
            let took = timed(drain(relay, bench.messages)).await?;
            events::verify_queue(bench, queue, bench.messages, keys, order_of(side)).await?;
            Ok(took)
        })
        .await
    })
    .await
}

async fn to_effect(bench: &Bench) -> Result<Vec<Pair>> {
    let (orders, effects) = (Orders::create(bench).await?, table_name());
    let create = format!("CREATE TABLE {effects} (position BIGSERIAL, event BIGINT NOT NULL)");
    orders.pool.execute(AssertSqlSafe(create)).await?;
    let pairs = alternate_sides(bench.rounds, async |side| {
        let took = with_backlog(bench, side, Keys::Even, async |relay, queue| {
            let consumer = default_consumer(&bench.mq, queue).concurrency(HANDLERS);
            let consumer = if side == Side::Acemq {
                consumer.ordered_by_key().assume_single_consumer()
            } else {
                consumer
            };
            time_effects(relay, consumer, &orders, &effects, bench.messages).await
        })
        .await?;
        orders.check_and_clear_keys(bench.messages).await?;
        events::verify(
            take_effects(&orders, &effects).await?,
            bench.messages,
            Keys::Even,
            order_of(side),
        )?;
        Ok(took)
    })
    .await;
    orders.pool.execute(AssertSqlSafe(format!("DROP TABLE {effects}"))).await?;
    orders.remove().await?;
    pairs
}

/// Fills a new outbox for a new queue, measures, and checks that both are empty.
async fn with_backlog(
    bench: &Bench,
    side: Side,
    keys: Keys,
    measure: impl AsyncFnOnce(OutboxRelayBuilder, &str) -> Result<Reading>,
) -> Result<Reading> {
    let queue = queue_name();
    // An ordered consumer refuses a queue that drops messages at its delivery limit.
    bench.mq.declare_queue(&Queue::new(&queue).delivery_limit(i32::MAX.unsigned_abs())).await?;
    let took = outbox::in_postgres(bench, async |outbox: &Outbox<Postgres>| {
        events::fill(outbox, &bench.mq, &queue, bench.messages, keys).await?;
        let relay = OutboxRelay::builder(&bench.mq, outbox.store.clone()).order(order_of(side));
        let took = measure(relay, &queue).await?;
        outbox.check_drained().await?;
        Ok(took)
    })
    .await?;
    wait_for_depth(&bench.mq, &queue, 0).await?;
    bench.mq.delete_queue(&queue).await?;
    Ok(took)
}

async fn time_effects(
    relay: OutboxRelayBuilder,
    consumer: ConsumerBuilder<Bytes, RawBytes>,
    orders: &Orders,
    effects: &str,
    messages: usize,
) -> Result<Reading> {
    let (store, left) = (orders.store.clone(), Countdown::new(messages));
    let insert = shared(format!("INSERT INTO {effects} (event) SELECT unnest($1)"));
    let consumer = consumer.batch(BATCH, BATCH_WAIT).with_state((insert, Arc::clone(&left)));
    timed(async move {
        let relay = relay.start();
        let consumer = consumer.start_in_transaction(store, apply).await?;
        left.ended().await;
        close(&consumer, messages).await?;
        Ok(relay.close().await?)
    })
    .await
}

async fn apply(
    (insert, left): (SqlStr, Arc<Countdown>),
    messages: Vec<Message<Bytes>>,
    transaction: &mut Transaction,
) -> Result<(), HandlerError> {
    let number = |message: &Message<Bytes>| Ok(i64::try_from(events::number(message.payload())?)?);
    let numbers: Result<Vec<i64>> = messages.iter().map(number).collect();
    let numbers = numbers.map_err(acemq::fatal)?;
    sqlx::query(insert).bind(numbers).execute(&mut **transaction).await?;
    messages.iter().for_each(|_| left.count());
    Ok(())
}

/// Returns the events in the order of their effects, and empties the table.
async fn take_effects(orders: &Orders, effects: &str) -> Result<Vec<usize>> {
    let select = AssertSqlSafe(format!("SELECT event FROM {effects} ORDER BY position"));
    let applied: Vec<i64> = sqlx::query_scalar(select).fetch_all(&orders.pool).await?;
    orders.pool.execute(AssertSqlSafe(format!("TRUNCATE {effects}"))).await?;
    Ok(applied.into_iter().map(usize::try_from).collect::<Result<_, _>>()?)
}
