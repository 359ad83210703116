//! The lifecycle that all seven background components share.

use std::sync::Arc;

use acemq::{
    Client, ErrorKind, HandlerError, Message, OutboxRelay, Queue, Result, Saga,
    maintenance::Maintenance,
    outbox::MemoryOutboxStore,
    saga::{MemorySagaStore, StepContext},
    streams::StreamOffset,
    topology::Stream,
};
use futures_util::{FutureExt as _, future::BoxFuture};
use testkit::eventually;
use tokio::runtime::Handle;

use crate::{consumer::fixture::SOON, support::Broker};

const COMPONENTS: [&str; 7] =
    ["consumer", "stream consumer", "relay", "saga worker", "maintenance", "replay", "requester"];

/// Closes a component, and owns its handle.
type Close = Arc<dyn Fn() -> BoxFuture<'static, Result<()>> + Send + Sync>;

fn closer<T: Send + Sync + 'static>(
    handle: T,
    close: for<'a> fn(&'a T) -> BoxFuture<'a, Result<()>>,
) -> Close {
    let handle = Arc::new(handle);
    Arc::new(move || {
        let handle = Arc::clone(&handle);
        async move { close(&handle).await }.boxed()
    })
}

async fn accept(_: Message<String>) -> Result<(), HandlerError> {
    Ok(())
}

async fn start(component: &str, mq: &Client, queue: &str, stream: &str) -> Result<Close> {
    Ok(match component {
        "consumer" => closer(mq.consumer(queue).start(accept).await?, |it| it.close().boxed()),
        "stream consumer" => {
            let reader = mq.stream_consumer(stream).from(StreamOffset::First);
            closer(reader.start(accept).await?, |it| it.close().boxed())
        }
        "relay" => {
            let relay = OutboxRelay::builder(mq, MemoryOutboxStore::new()).start();
            closer(relay, |it| it.close().boxed())
        }
        "saga worker" => {
            let step = async |input: u32, _: StepContext| Ok::<_, HandlerError>(input);
            let saga = Saga::durable("order", MemorySagaStore::new())
                .external_action("pay", step)
                .pivot()
                .build()?;
            closer(saga.worker().owned_by(mq).start(), |it| it.close().boxed())
        }
        "maintenance" => closer(Maintenance::builder(mq).start(), |it| it.close().boxed()),
        "replay" => closer(mq.replay(queue).start()?, |it| it.close().map(|_| Ok(())).boxed()),
        _ => closer(mq.requester().await?, |it| it.close().boxed()),
    })
}

fn tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

async fn ends_in_every_way(broker: Broker) {
    let (queue, stream) = (broker.name("orders"), broker.name("log"));
    let setup = broker.client().await;
    setup.declare_queue(&Queue::new(&*queue).dead_letters()).await.unwrap();
    setup.declare_stream(&Stream::new(&*stream)).await.unwrap();
    setup.close().await.unwrap();

    for component in COMPONENTS {
        let mq = broker.client().await;
        let idle = tasks();
        let start = || start(component, &mq, &queue, &stream);
        let ended = async |how: &str| {
            eventually(&format!("the {component} has ended {how}"), SOON, async || tasks() <= idle)
                .await;
            assert!(mq.is_live(), "{component} {how}");
        };

        let close = start().await.unwrap();
        assert!(tasks() > idle, "the {component} has no task");
        close().await.unwrap();
        close().await.unwrap();
        ended("after closing twice").await;

        let close = start().await.unwrap();
        let (first, second) = tokio::join!(tokio::spawn(close()), tokio::spawn(close()));
        first.unwrap().unwrap();
        second.unwrap().unwrap();
        ended("after closing from two tasks").await;

        let close = start().await.unwrap();
        assert!(close().now_or_never().is_none(), "the {component} closed without its task");
        ended("after a cancelled close").await;

        drop(start().await.unwrap());
        ended("after dropping its handle").await;

        // The client closes a running component, and is not failed by one that was just dropped.
        let close = start().await.unwrap();
        drop(start().await.unwrap());
        mq.close().await.unwrap();
        assert_eq!(tasks(), 0, "the {component} outlives its client");
        close().await.unwrap();

        match start().await {
            Ok(close) => {
                eventually("it never runs", SOON, async || tasks() == 0).await;
                close().await.unwrap();
            }
            Err(error) => assert_eq!(error.kind(), ErrorKind::Closed, "{component}: {error}"),
        }
    }
}

// Single-threaded, so that the task count is exact.
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn components_leave_no_task_however_they_end() {
    let broker = Broker::rabbitmq(testkit::amqp4_url());
    broker.run(ends_in_every_way).await;
}
