//! Copies that the CLI makes of a message without an id.

use std::{sync::Arc, time::Duration};

use acemq::{Message, Queue, idempotency::MemoryIdempotencyStore};
use lapin::{BasicProperties, Connection, ConnectionProperties};
use testkit::eventually;

use crate::{
    broker::{Broker, on_every_broker},
    support::Run as _,
};

const SOON: Duration = Duration::from_secs(30);

// promise: ID-30
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn inbox_parks_imported_and_republished_copies_with_generated_ids() {
    on_every_broker("copies", async |broker: Arc<Broker>| {
        let (mq, queue) = (&broker.mq, &*format!("{}.billing", broker.queue));
        let (dlq, parked) = (&*format!("{queue}.dlq"), &*format!("{queue}.parked"));
        mq.declare_queue(&Queue::new(queue).dead_letters()).await.unwrap();
        let until_ready = async |queue: &str, count| {
            let ready = async || mq.inspect_queue(queue).await.unwrap().unwrap().messages == count;
            eventually(queue, SOON, ready).await;
        };
        // One dead letter has no id, and a consumer has generated that of the other.
        let plain = Connection::connect(broker.url(), ConnectionProperties::default()).await;
        let plain = plain.unwrap();
        let channel = plain.create_channel().await.unwrap();
        for queue in [dlq, queue] {
            let (options, none) = (Default::default(), BasicProperties::default());
            channel.basic_publish("".into(), queue.into(), options, b"1", none).await.unwrap();
        }
        let refuse = async |_: Message<u32>| Err::<(), _>(acemq::fatal("declined").into());
        let refusing = mq.consumer(queue).start(refuse).await.unwrap();
        until_ready(dlq, 2).await;
        refusing.close().await.unwrap();

        let exported = broker.acemq(["dlq", "export", queue, "--no-management"]).ended().done();
        let consumed = broker.acemq(["consume", dlq, "--json", "-n", "2"]).ended().done();
        let mut import = broker.acemq(["dlq", "import", queue, "-", "--no-management"]);
        import.fed(&exported.stdout).done();
        let accept = async |_: Message<u32>| Ok(());
        let billing = mq.consumer(queue).idempotent(MemoryIdempotencyStore::new());
        let billing = billing.start(accept).await.unwrap();
        let until_ended = async |count| {
            let counters = || billing.counters();
            let has_ended = async || counters().parked + counters().acknowledged == count;
            eventually("each copy has ended", SOON, has_ended).await;
            assert_eq!(counters().parked, count);
        };
        until_ready(dlq, 2).await;
        assert_eq!(mq.replay(queue).await.unwrap().moved, 2);
        until_ended(2).await;
        broker.acemq(["publish", "--queue", queue, "--envelopes"]).fed(&consumed.stdout).done();
        until_ended(4).await;

        billing.close().await.unwrap();
        for queue in [queue, dlq, parked] {
            mq.delete_queue(queue).await.unwrap();
        }
    })
    .await;
}
