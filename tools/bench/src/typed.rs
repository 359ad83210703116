//! A typed event and its subscription, as the guide teaches them.

use acemq::{Client, ConsumerBuilder, Event, Message, consume::Router};
use anyhow::Result;

use crate::{
    bench::{Bench, QueueKind, delete_subscription, queue_name, wait_for_depth},
    pairs::{Reading, timed},
};

#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct OrderPlaced {
    pub(crate) id: i64,
    cents: u64,
    note: String,
}

impl Event for OrderPlaced {
    const EXCHANGE: &str = "acemq-bench-orders";
    const TYPE: &str = "order.placed";
}

/// With ids of seven digits, each event is 256 bytes of JSON.
pub(crate) fn backlog(messages: usize) -> impl Iterator<Item = OrderPlaced> {
    let event = |id| OrderPlaced { id, cents: 4_250, note: ".".repeat(219) };
    (1_000_000..).take(messages).map(event)
}

pub(crate) async fn ignore(_: Message<OrderPlaced>) -> Result<()> {
    Ok(())
}

/// Leaves out the declarations, which the references do not make either.
pub(crate) fn predeclared(
    prefetch: u16,
) -> impl FnOnce(ConsumerBuilder<()>) -> ConsumerBuilder<()> + Send {
    move |consumer| consumer.declare(false).prefetch(prefetch)
}

/// Times consuming a backlog of events from a subscription's queue, and checks that it is empty.
pub(crate) async fn time_backlog<W>(
    bench: &Bench,
    kind: QueueKind,
    consume: impl FnOnce(Client, String) -> W,
) -> Result<Reading>
where
    W: Future<Output = Result<()>> + Send + 'static,
{
    let mq = &bench.mq;
    let queue = queue_name();
    let router = Router::new().on_event(ignore);
    let declaring = mq.subscribe(&queue, router).queue(move |queue| match kind {
        QueueKind::Classic => queue.classic(),
        QueueKind::Quorum => queue,
    });
    declaring.await?.close().await?;

    mq.event_publisher().send_all(&Vec::from_iter(backlog(bench.messages))).await?;
    wait_for_depth(mq, &queue, bench.messages).await?;

    let took = timed(consume(mq.clone(), queue.clone())).await?;
    delete_subscription(mq, &queue).await?;
    mq.delete_exchange(OrderPlaced::EXCHANGE).await?;
    Ok(took)
}
