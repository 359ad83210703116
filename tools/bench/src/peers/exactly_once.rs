//! acemq as a contestant, from an order's commit to its exactly-once effect.

use std::time::Duration;

use acemq::{HandlerError, Message, OutboxRelay, RetryPolicy, consume::Router};
use acemq_sql::{HandlerTransaction, PostgresIdempotency};
use anyhow::Result;
use contest::{APPLY_EFFECT, CONNECTIONS, HANDLERS, Job, Kind, PLACE_ORDER_RETURNING_ID, measured};
use serde::{Deserialize, Serialize};
use sqlx::{Postgres, postgres::PgPoolOptions};

use super::tables::outbox;

const TYPE: &str = "order.placed";
const BATCH_HANDLERS: usize = 2;
const BATCH: u16 = 100;
const BATCH_WAIT: Duration = Duration::from_millis(10);

type Transaction = HandlerTransaction<Postgres>;

/// The consumer's settings. The relay always has its defaults.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Settings {
    Defaults,
    TwoHandlers,
    Concurrent,
    Batches,
}

#[derive(Deserialize, Serialize)]
struct OrderPlaced {
    order_id: i64,
    text: String,
}

pub(super) async fn serve(settings: Settings) -> Result<()> {
    contest::serve(|job| work(job, settings)).await
}

async fn work(job: Job, settings: Settings) -> Result<()> {
    let mq = acemq::connect(&job.broker).client_name("bench").await?;
    let pool = PgPoolOptions::new().min_connections(CONNECTIONS).max_connections(CONNECTIONS);
    let pool = pool.connect(&job.postgres).await?;
    let (outbox, inbox) = (outbox(&pool)?, PostgresIdempotency::new(pool.clone()));
    inbox.create_table_if_absent().await?;
    let subscribe = |handlers| {
        let subscribe = mq.subscribe(&job.queue, Router::new().on(TYPE, apply));
        // The fixture declares the queue, and no delay queue.
        let subscribe = subscribe.retry(RetryPolicy::none()).consumer(|it| it.declare(false));
        subscribe.concurrency(handlers).in_shared_transaction(inbox.clone())
    };
    let consumer = match settings {
        Settings::Defaults => subscribe(1).await?,
        Settings::TwoHandlers => subscribe(2).await?,
        Settings::Concurrent => subscribe(HANDLERS).await?,
        Settings::Batches => {
            let consumer = mq.consumer::<OrderPlaced>(&job.queue).declare(false);
            let batches = consumer.concurrency(BATCH_HANDLERS).batch(BATCH, BATCH_WAIT);
            batches.start_in_transaction(inbox, apply_all).await?
        }
    };
    let relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    let (publisher, text) =
        (mq.publisher::<OrderPlaced>("", &job.queue).message_type(TYPE), job.text()?);
    let wakes = job.kind == Kind::Latency && settings != Settings::Defaults;
    measured(job.for_each_order(|| async {
        let mut transaction = pool.begin().await?;
        let order = sqlx::query_scalar(PLACE_ORDER_RETURNING_ID).fetch_one(&mut *transaction);
        let event = OrderPlaced { order_id: order.await?, text: text.clone() };
        outbox.add(&mut transaction, &publisher.record(&event).await?).await?;
        transaction.commit().await?;
        if wakes {
            outbox.wake();
        }
        Ok(())
    }))
    .await?;
    relay.close().await?;
    consumer.close().await?;
    pool.close().await;
    Ok(mq.close().await?)
}

async fn apply(message: Message<OrderPlaced>, transaction: &mut Transaction) -> sqlx::Result<()> {
    sqlx::query(APPLY_EFFECT).bind(message.payload().order_id).execute(&mut **transaction).await?;
    Ok(())
}

async fn apply_all(
    messages: Vec<Message<OrderPlaced>>,
    transaction: &mut Transaction,
) -> Result<(), HandlerError> {
    let ids: Vec<i64> = messages.iter().map(|message| message.payload().order_id).collect();
    let insert = sqlx::query("INSERT INTO effects (order_id) SELECT unnest($1)").bind(ids);
    insert.execute(&mut **transaction).await?;
    Ok(())
}
