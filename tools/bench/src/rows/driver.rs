//! An exactly-once handler on another database client.

use std::sync::Arc;

use acemq::{Client, Message, consume::Router};
use acemq_sql::driver::Tx;
use anyhow::Result;
use deadpool_postgres::{Manager, Pool, tokio_postgres::NoTls};
use sqlx::{
    PgPool, SqlStr,
    postgres::{PgConnectOptions, PgSslMode},
};

use super::consume::{PREFETCH, close};
use crate::{
    bench::{Bench, QueueKind::Classic},
    countdown::Countdown,
    finding::Measure,
    orders::Orders,
    pairs::{Pair, Side, alternate_sides},
    row::Row,
    typed::{OrderPlaced, predeclared, time_backlog},
};

const ABOUT: &str = "as `exactly-once/8-handlers`, through the tokio-postgres adapter against \
    sqlx; pools of equal size with their default settings, both without TLS";
const HANDLERS: usize = 8;

pub(super) fn rows() -> Vec<Row> {
    let row = |name| Row::compare(name, ABOUT, Measure::throughput_at_least(0.8), run);
    vec![
        row("exactly-once/tokio-postgres").rounds(12).messages(600),
        row("distance/exactly-once/tokio-postgres").rounds(17).messages(320).at_distance(),
    ]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    let messages = bench.messages;
    let without_tls = bench.postgres.parse::<PgConnectOptions>()?.ssl_mode(PgSslMode::Disable);
    let tables = Arc::new(Orders::create_in(PgPool::connect_with(without_tls).await?).await?);
    let pool = Pool::builder(Manager::new(bench.postgres.parse()?, NoTls));
    let pool = pool.max_size(tables.pool.options().get_max_connections().try_into()?).build()?;
    // Like the sqlx pool, it starts with its connections open.
    futures_util::future::try_join_all((0..pool.status().max_size).map(|_| pool.get())).await?;
    let inbox = tables.store.clone().driver(pool);
    let reading = async |side| {
        let work = |mq: Client, queue: String| {
            let tables = Arc::clone(&tables);
            let inbox = inbox.clone();
            async move {
                if matches!(side, Side::Reference) {
                    return tables.subscribe(&mq, &queue, HANDLERS, messages).await;
                }
                let left = Countdown::new(messages);
                let router = Router::with_state((tables.insert_one(), Arc::clone(&left)));
                let subscribe =
                    mq.subscribe(queue, router.on_event(insert_one)).concurrency(HANDLERS);
                let consumer =
                    subscribe.consumer(predeclared(PREFETCH)).in_transaction(inbox).await?;
                left.ended().await;
                close(&consumer, messages).await
            }
        };
        let took = time_backlog(bench, Classic, work).await?;
        tables.check_and_clear(messages).await?;
        Ok(took)
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    tables.remove().await?;
    pairs
}

async fn insert_one(
    (insert, left): (SqlStr, Arc<Countdown>),
    message: Message<OrderPlaced>,
    tx: &mut Tx<Pool>,
) -> Result<()> {
    tx.execute(&tx.prepare_cached(insert.as_str()).await?, &[&message.id()]).await?;
    left.count();
    Ok(())
}
