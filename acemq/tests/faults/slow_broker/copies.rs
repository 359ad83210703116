//! The copies that the library makes of a message, behind a backlog of the application's sends.

use std::time::Duration;

use acemq::{Client, ErrorKind, Event, Message, Queue, consume::Router, pipeline::Pipeline};
use testkit::{BrokerVersion, eventually};
use tokio_util::sync::CancellationToken;

use super::{BACKLOG_SECONDS, SlowBroker};
use crate::node::SOON;

const RATE: u32 = 20;
const BACKLOG: usize = (RATE * BACKLOG_SECONDS) as usize;
const MESSAGES: u64 = 5;

#[derive(serde::Serialize, serde::Deserialize)]
struct Placed(u64);

impl Event for Placed {
    const EXCHANGE: &str = "shop";
    const TYPE: &str = "order.placed";

    fn ordering_key(&self) -> Option<String> {
        Some(self.0.to_string())
    }
}

struct Service {
    broker: SlowBroker,
    mq: Client,
}

impl Service {
    async fn start(version: BrokerVersion) -> Self {
        let broker = SlowBroker::start(version).await;
        broker.direct.declare_queue(&Queue::new("done")).await.unwrap();
        Self { mq: broker.client().await, broker }
    }

    /// Runs `work` behind a backlog. Returns how many messages the service published for it.
    async fn copies_during(&self, work: impl Future<Output = ()>) -> u64 {
        let Self { broker, mq } = self;
        let before = broker.proxy.publishes();
        broker.proxy.limit_publishes(RATE);
        let backlog = async {
            mq.publisher::<u8>("", "orders").send_all(&[0; BACKLOG - 1]).await.unwrap_err();
        };
        let send = async {
            let error = mq.send_to_queue("orders", &0).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Timeout, "a user's send keeps its timeout");
        };
        let behind = async {
            eventually("the backlog is queued", SOON, async || {
                broker.proxy.publishes() > before + 1
            })
            .await;
            tokio::join!(send, work);
        };
        tokio::join!(backlog, behind);
        (broker.publishes_of(std::slice::from_ref(mq)).await - before - BACKLOG) as u64
    }

    /// Like [`copies_during`](Self::copies_during), from sending events until `finished` counts all.
    async fn copies_of_events(&self, finished: impl AsyncFn() -> u64) -> u64 {
        self.copies_during(async {
            for id in 0..MESSAGES {
                self.broker.direct.send(&Placed(id)).await.unwrap();
            }
            all(finished).await;
        })
        .await
    }
}

async fn all(finished: impl AsyncFn() -> u64) {
    eventually("all messages are through", SOON, async || finished().await >= MESSAGES).await;
}

/// Reports to the queue `done`, bypassing the proxy.
async fn succeed(direct: Client, _: Message<Placed>) -> anyhow::Result<()> {
    direct.send_to_queue("done", &0).await?;
    Ok(())
}

async fn retries(service: Service) -> u64 {
    async fn fail_once(direct: Client, event: Message<Placed>) -> anyhow::Result<()> {
        anyhow::ensure!(event.attempt() > 1, "not now");
        succeed(direct, event).await
    }
    let router = Router::with_state(service.broker.direct.clone()).on_event(fail_once);
    let _billing = service.mq.subscribe("billing", router).await.unwrap();
    service.copies_of_events(async || service.broker.depth("done").await).await
}

async fn dead_letters(service: Service) -> u64 {
    async fn refuse(_: Message<Placed>) -> anyhow::Result<()> {
        Err(acemq::fatal("no such account").into())
    }
    let _billing = service.mq.subscribe("billing", Router::new().on_event(refuse)).await.unwrap();
    service.copies_of_events(async || service.broker.depth("billing.dlq").await).await
}

async fn partitions(service: Service) -> u64 {
    let router = Router::with_state(service.broker.direct.clone()).on_event(succeed);
    let _billing = service.mq.subscribe("billing", router).partitions(2).await.unwrap();
    service.copies_of_events(async || service.broker.depth("done").await).await
}

/// The first hop is also the first use of the pipeline's exchange, so it waits for a check.
async fn pipeline_hops(service: Service) -> u64 {
    async fn render(order: Message<u64>) -> anyhow::Result<Option<u64>> {
        Ok(Some(order.into_payload()))
    }
    async fn archive(_: Message<u64>) -> anyhow::Result<()> {
        Ok(())
    }
    let steps = Pipeline::builder(&service.mq, "invoices").step("render", render);
    let invoices = steps.last("archive", archive).start().await.unwrap();
    let work = async {
        for id in 0..MESSAGES {
            service.broker.direct.send_to_queue("invoices.render", &id).await.unwrap();
        }
        all(async || invoices.counters().completed).await;
    };
    service.copies_during(work).await
}

async fn scheduled(service: Service) -> u64 {
    let _mover = service.mq.scheduler().await.unwrap();
    let sender = service.broker.direct.scheduler().moves(false).await.unwrap();
    let work = async {
        for id in 0..MESSAGES {
            sender.after(Duration::from_secs(1), "", "done", &id).await.unwrap();
        }
        all(async || service.broker.depth("done").await).await;
    };
    service.copies_during(work).await
}

async fn replayed(service: Service) -> u64 {
    for id in 0..MESSAGES {
        service.broker.direct.send_to_queue("orders.dlq", &id).await.unwrap();
    }
    all(async || service.broker.depth("orders.dlq").await).await;
    let mut moved = 0;
    let work = async {
        moved = service.mq.replay("orders").await.unwrap().moved;
    };
    let copies = service.copies_during(work).await;
    // The next replay would copy the messages that this one has left behind.
    copies + MESSAGES - moved
}

/// An opening circuit breaker moves the failed and the prefetched messages to the tail of the queue.
async fn moved_to_tail(service: Service) -> u64 {
    async fn fail(start: CancellationToken, _: Message<Placed>) -> anyhow::Result<()> {
        start.cancelled().await;
        anyhow::bail!("the bank is unavailable")
    }
    let Service { broker, mq } = &service;
    let start = CancellationToken::new();
    let billing = mq.subscribe("billing", Router::with_state(start.clone()).on_event(fail));
    let _billing = billing.consumer(|it| it.circuit_breaker(1, 10 * SOON)).await.unwrap();
    for id in 0..MESSAGES {
        broker.direct.send(&Placed(id)).await.unwrap();
    }
    let work = async {
        start.cancel();
        let is_copied = async || broker.proxy.publishes() >= BACKLOG + MESSAGES as usize;
        eventually("the copies are through", SOON, is_copied).await;
    };
    service.copies_during(work).await;
    all(async || broker.depth("billing").await).await;
    broker.depth("billing").await
}

/// The kinds run together, because each mostly waits.
async fn each_copy_is_sent_once(version: BrokerVersion) {
    let service = || Service::start(version);
    let copies = tokio::join!(
        Box::pin(retries(service().await)),
        Box::pin(dead_letters(service().await)),
        Box::pin(partitions(service().await)),
        Box::pin(pipeline_hops(service().await)),
        Box::pin(scheduled(service().await)),
        Box::pin(replayed(service().await)),
        Box::pin(moved_to_tail(service().await)),
    );
    assert_eq!(<[u64; 7]>::from(copies), [MESSAGES; 7]);
}

// promise: OB-38
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn copies_behind_backlog_are_sent_once_on_rabbitmq_4() {
    each_copy_is_sent_once(BrokerVersion::V4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn copies_behind_backlog_are_sent_once_on_rabbitmq_3() {
    each_copy_is_sent_once(BrokerVersion::V3).await;
}
