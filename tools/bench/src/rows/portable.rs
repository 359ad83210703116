//! The portable stores against the native ones, both on sqlx and PostgreSQL.

#[path = "../../../../examples/tests/examples/portable/postgres.rs"]
mod client;

use std::sync::Arc;

use acemq::{
    Client, ConsumerBuilder, Message, OutboxRelay,
    consume::Router,
    idempotency::SharedIdempotencyStore,
    outbox::{OutboxStore as _, SharedOutboxStore},
    portable::{PortableInbox, PortableOutbox, Tx},
};
use acemq_sql::{PostgresIdempotency, PostgresTx};
use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Executor as _};

use crate::{
    bench::{Bench, QueueKind::Quorum, body, declare, publisher, table_name, wait_for_depth},
    finding::Measure,
    ledger, outbox,
    pairs::{Pair, Side, alternate_sides, timed},
    row::Row,
    typed::{OrderPlaced, ignore, time_backlog},
};

const TRANSACTION: &str = "`subscribe` with `in_transaction` on `PortableInbox`, against \
    `PostgresIdempotency`; 8 handlers that insert a row, pools of 10, a backlog in a quorum queue";
const LEASE: &str =
    "as `portable/in-transaction`, with `idempotent` and a handler that does nothing";
const RELAY: &str = "a relay with default settings on `PortableOutbox`, against `PostgresOutbox`; \
    a quorum queue";
const HANDLERS: usize = 8;

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Transaction,
    Lease,
}

pub(super) fn rows() -> Vec<Row> {
    let limit = Measure::throughput_at_least(0.5);
    let row = |name, about, mode| {
        Row::compare(name, about, limit, async move |bench| inbox(bench, mode).await)
    };
    vec![
        row("portable/in-transaction", TRANSACTION, Mode::Transaction).rounds(9).messages(1_500),
        row("portable/idempotent", LEASE, Mode::Lease).rounds(9).messages(1_500),
        Row::compare("portable/relay", RELAY, limit, relay).rounds(17).messages(6_000),
    ]
}

async fn insert_native(
    table: Arc<str>,
    order: Message<OrderPlaced>,
    tx: &mut PostgresTx,
) -> Result<()> {
    let insert = sqlx::query(AssertSqlSafe(format!("INSERT INTO {table} VALUES ($1)")));
    insert.bind(order.payload().id).execute(&mut **tx).await?;
    Ok(())
}

async fn insert_portable(
    table: Arc<str>,
    order: Message<OrderPlaced>,
    tx: &mut Tx<client::Postgres>,
) -> Result<()> {
    tx.execute(&format!("INSERT INTO {table} VALUES (?)"), &[order.payload().id.into()]).await?;
    Ok(())
}

async fn inbox(bench: &Bench, mode: Mode) -> Result<Vec<Pair>> {
    let messages = bench.messages;
    let pool = bench.postgres_pool().await?;
    let tables = [(); 3].map(|()| table_name());
    let [native_keys, portable_keys, effects] = &tables;
    let native = PostgresIdempotency::new(pool.clone()).table(native_keys)?;
    let portable = PortableInbox::new(client::database(&bench.postgres)).table(portable_keys)?;
    native.create_table_if_absent().await?;
    portable.create_table_if_absent().await?;
    pool.execute(AssertSqlSafe(format!("CREATE TABLE {effects} (id BIGINT PRIMARY KEY)"))).await?;

    let reading = async |side| {
        let state = Arc::<str>::from(effects.as_str());
        let native = native.clone();
        let portable = portable.clone();
        let (store, keys) = match side {
            Side::Reference => (SharedIdempotencyStore::new(native.clone()), native_keys),
            Side::Acemq => (SharedIdempotencyStore::new(portable.clone()), portable_keys),
        };
        let consume = |mq: Client, queue: String| async move {
            let tune =
                |consumer: ConsumerBuilder<()>| consumer.declare(false).concurrency(HANDLERS);
            let consumer = match (mode, side) {
                (Mode::Transaction, Side::Reference) => {
                    let router = Router::with_state(state).on_event(insert_native);
                    mq.subscribe(queue, router).consumer(tune).in_transaction(native).await?
                }
                (Mode::Transaction, Side::Acemq) => {
                    let router = Router::with_state(state).on_event(insert_portable);
                    mq.subscribe(queue, router).consumer(tune).in_transaction(portable).await?
                }
                (Mode::Lease, _) => {
                    let subscribe =
                        mq.subscribe(queue, Router::new().on_event(ignore)).consumer(tune);
                    subscribe.consumer(|consumer| consumer.idempotent(store)).await?
                }
            };
            ledger::settled(&consumer, messages).await;
            Ok(consumer.close().await?)
        };
        let took = time_backlog(bench, Quorum, consume).await?;
        let written = if mode == Mode::Lease { keys } else { effects };
        let count = sqlx::query_scalar(AssertSqlSafe(format!("SELECT count(*) FROM {written}")));
        let rows: i64 = count.fetch_one(&pool).await?;
        ensure!(usize::try_from(rows) == Ok(bench.messages), "{rows} messages took effect");
        pool.execute(AssertSqlSafe(format!("TRUNCATE {keys}, {effects}"))).await?;
        Ok(took)
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    pool.execute(AssertSqlSafe(format!("DROP TABLE {}", tables.join(", ")))).await?;
    pairs
}

async fn relay(bench: &Bench) -> Result<Vec<Pair>> {
    let Bench { mq, messages, .. } = bench;
    let database = client::database(&bench.postgres);
    let table = table_name();
    let portable = PortableOutbox::new(database.clone()).table(&table)?;
    portable.create_table_if_absent().await?;
    outbox::in_postgres(bench, async |native| {
        let reading = async |side| {
            let queue = declare(mq, Quorum).await?;
            let store = match side {
                Side::Reference => {
                    native.fill(mq, &queue, *messages).await?;
                    SharedOutboxStore::new(native.store.clone())
                }
                Side::Acemq => {
                    let publisher = publisher(mq, queue.clone());
                    let mut tx = database.begin().await?;
                    for _ in 0..*messages {
                        portable.add(&mut tx, &publisher.record(&body()).await?).await?;
                    }
                    tx.commit().await?;
                    SharedOutboxStore::new(portable.clone())
                }
            };
            let took =
                timed(outbox::drain(OutboxRelay::builder(mq, store.clone()), *messages)).await?;
            wait_for_depth(mq, &queue, *messages).await?;
            ensure!(store.pending_count().await? == 0, "the outbox is not empty");
            mq.delete_queue(&queue).await?;
            Ok(took)
        };
        let pairs = alternate_sides(bench.rounds, reading).await;
        native.pool.execute(AssertSqlSafe(format!("DROP TABLE {table}"))).await?;
        pairs
    })
    .await
}
