//! PostgreSQL promotes a standby that lacks a projection's newest commits.

use std::{ops::Range, time::Duration};

use acemq::{
    HandlerError, Message,
    health::HealthStatus,
    streams::{StartStreamConsumer, StreamConsumerBuilder, StreamOffset},
    topology::Stream,
};
use acemq_sql::{PostgresStreamCheckpoints, PostgresTx};
use sqlx::PgPool;
use testkit::{OwnPostgres, Proxy, eventually, unique};

const SOON: Duration = Duration::from_secs(60);

async fn project(number: Message<i64>, tx: &mut PostgresTx) -> Result<(), HandlerError> {
    sqlx::query("INSERT INTO effects VALUES ($1)")
        .bind(number.payload())
        .execute(&mut **tx)
        .await?;
    Ok(())
}

async fn project_all(numbers: Vec<Message<i64>>, tx: &mut PostgresTx) -> Result<(), HandlerError> {
    for number in numbers {
        project(number, tx).await?;
    }
    Ok(())
}

async fn effects(pool: &PgPool) -> Vec<i64> {
    sqlx::query_scalar("SELECT number FROM effects ORDER BY 1").fetch_all(pool).await.unwrap()
}

// promise: BX-8
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and RabbitMQ"]
async fn projection_skips_nothing_after_lagging_standby_is_promoted() {
    promote_lagging_standby(|reader, store| reader.start_in_transaction(store, project)).await;
}

// promise: BX-8
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and RabbitMQ"]
async fn batches_skip_nothing_after_lagging_standby_is_promoted() {
    promote_lagging_standby(|reader, store| {
        reader.batch(20, Duration::from_millis(20)).start_in_transaction(store, project_all)
    })
    .await;
}

async fn promote_lagging_standby(
    start: impl FnOnce(StreamConsumerBuilder<i64>, PostgresStreamCheckpoints) -> StartStreamConsumer,
) {
    let mut primary = OwnPostgres::start().await;
    let address = Proxy::in_front_of(&primary.url()).await;
    let pool = PgPool::connect(&address.url_for(&primary.url())).await.unwrap();
    sqlx::query("CREATE TABLE effects (number BIGINT)").execute(&pool).await.unwrap();
    let checkpoints = PostgresStreamCheckpoints::new(pool.clone());
    checkpoints.create_table_if_absent().await.unwrap();

    let (mq, stream) = (acemq::connect(testkit::amqp4_url()).await.unwrap(), unique("ledger"));
    mq.declare_stream(&Stream::new(&*stream).max_length_bytes(100_000_000)).await.unwrap();
    let reader = mq.stream_consumer::<i64>(&*stream).from(StreamOffset::First).reader("turnover");
    let consumer = start(reader, checkpoints).await.unwrap();
    let handle = async |numbers: Range<i64>| {
        let last = u64::try_from(numbers.end - 1).ok();
        mq.publisher::<i64>("", &*stream).send_all(&Vec::from_iter(numbers)).await.unwrap();
        eventually("they are handled", SOON, async || consumer.last_handled_offset() == last).await;
    };

    handle(0..50).await;
    let mut standby = primary.standby().await;
    standby.stop().await;
    handle(50..100).await;
    primary.stop().await;
    standby.restart().await;
    let promoted = PgPool::connect(&standby.url()).await.unwrap();
    sqlx::query("SELECT pg_promote()").execute(&promoted).await.unwrap();
    assert_eq!(effects(&promoted).await, Vec::from_iter(0..50));

    address.redirect(&standby.url());
    handle(100..150).await;
    assert_eq!(effects(&promoted).await, Vec::from_iter(0..150));
    assert_eq!(mq.health().await.status, HealthStatus::Up);
    consumer.close().await.unwrap();
    mq.delete_queue(&stream).await.unwrap();
    mq.close().await.unwrap();
}
