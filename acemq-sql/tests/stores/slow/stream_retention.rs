//! A projection that was down for longer than its stream keeps messages.

use std::time::Duration;

use acemq::{
    Message,
    streams::{StreamCheckpointStore as _, StreamOffset},
    topology::Stream,
};
use acemq_sql::PostgresTx;
use testkit::{eventually, unique};

use crate::support::postgres::Database;

const SOON: Duration = Duration::from_secs(30);

async fn project(_: Vec<Message<String>>, _: &mut PostgresTx) -> anyhow::Result<()> {
    Ok(())
}

#[tokio::test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn transactional_batch_reader_behind_retention_halts() {
    let database = Database::create().await;
    let checkpoints = database.checkpoints().await;
    let mq = acemq::connect(&*testkit::amqp4_url()).await.unwrap();
    let stream = unique("payments");
    let small = Stream::new(&stream).max_length_bytes(20_000).segment_bytes(10_000);
    mq.declare_stream(&small).await.unwrap();
    // The broker removes segments asynchronously.
    eventually("the reader meets a gap", SOON, async || {
        for _ in 0..40 {
            mq.send_to_queue(&stream, &"x".repeat(1_000)).await.unwrap();
        }
        checkpoints.forget(&stream, "revenue").await.unwrap();
        checkpoints.save(&stream, "revenue", 3).await.unwrap();
        let reader = mq.stream_consumer(&stream).from(StreamOffset::First).reader("revenue");
        let reader = reader.batch(100, Duration::from_millis(20));
        let reader = reader.start_in_transaction(checkpoints.clone(), project).await.unwrap();
        let has_decided = async || reader.stopped_by().is_some() || reader.counters().handled > 0;
        eventually("it halts or reads", SOON, has_decided).await;
        reader.close().await.unwrap();
        assert_eq!(reader.counters().handled == 0, reader.gap().is_some());
        reader.gap().is_some()
    })
    .await;
    assert_eq!(checkpoints.load(&stream, "revenue").await.unwrap(), Some(3));
    mq.delete_queue(&stream).await.unwrap();
}
